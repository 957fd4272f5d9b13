//! The MD5 and the checksums of S3.

use std::sync::PoisonError;

use axum::http::HeaderMap;
use base64::prelude::{BASE64_STANDARD, Engine};
use crc_fast::CrcAlgorithm;
use s3s::crypto::{Checksum as _, Crc32, Crc32c, Crc64Nvme, Md5, Sha1, Sha256};
use s3s::{S3Request, S3Result, TrailingHeaders, s3_error};

use super::gate::Xml;
use crate::naming::message::{Algorithm, Checksum, Part};
use crate::upload::Hasher;

const ALGORITHMS: [(Algorithm, &str); 5] = [
    (Algorithm::Crc32, "CRC32"),
    (Algorithm::Crc32c, "CRC32C"),
    (Algorithm::Crc64Nvme, "CRC64NVME"),
    (Algorithm::Sha1, "SHA1"),
    (Algorithm::Sha256, "SHA256"),
];

/// Sets the field of an output for the algorithm of a checksum. `parts`: of the object.
macro_rules! with_checksum {
    ($output:expr, $checksum:expr, $parts:expr) => {{
        use $crate::naming::message::{Algorithm, Checksum};
        let (mut output, checksum): (_, Option<&Checksum>) = ($output, $checksum);
        if let Some(checksum) = checksum {
            *match checksum.algorithm() {
                Algorithm::Crc32 => &mut output.checksum_crc32,
                Algorithm::Crc32c => &mut output.checksum_crc32c,
                Algorithm::Crc64Nvme => &mut output.checksum_crc64nvme,
                Algorithm::Sha1 => &mut output.checksum_sha1,
                Algorithm::Sha256 => &mut output.checksum_sha256,
            } = Some(checksum.text($parts));
        }
        output
    }};
}
pub(super) use with_checksum;

impl Algorithm {
    pub(super) fn named(name: &str) -> S3Result<Self> {
        let known = ALGORITHMS.iter().find(|(_, known)| known.eq_ignore_ascii_case(name.trim()));
        known
            .map(|(algorithm, _)| *algorithm)
            .ok_or_else(|| s3_error!(NotImplemented, "the checksum {name:?} is not supported"))
    }

    pub(super) fn name(self) -> &'static str {
        ALGORITHMS[self as usize].1
    }

    /// None unless the checksums of parts can be joined to that of the whole.
    pub(super) fn crc(self) -> Option<CrcAlgorithm> {
        match self {
            Self::Crc32 => Some(CrcAlgorithm::Crc32IsoHdlc),
            Self::Crc32c => Some(CrcAlgorithm::Crc32Iscsi),
            Self::Crc64Nvme => Some(CrcAlgorithm::Crc64Nvme),
            Self::Sha1 | Self::Sha256 => None,
        }
    }
}

pub(super) fn algorithm_of_header(name: &str) -> Option<Algorithm> {
    Algorithm::named(name.strip_prefix("x-amz-checksum-")?).ok()
}

impl Checksum {
    pub(super) fn text(&self, parts: u32) -> String {
        let value = BASE64_STANDARD.encode(&self.value);
        if self.composite { format!("{value}-{parts}") } else { value }
    }

    pub(super) fn kind(&self) -> s3s::dto::ChecksumType {
        String::from(if self.composite { "COMPOSITE" } else { "FULL_OBJECT" }).into()
    }

    /// The checksum of this kind for an object of these parts. They all have its algorithm.
    pub(super) fn of_parts(&self, parts: &[&Part]) -> Self {
        let values = parts
            .iter()
            .map(|it| (it.checksum.as_ref().map_or(&[][..], |it| &it.value), it.extent.size_bytes));
        let Some(crc) = self.algorithm().crc().filter(|_| !self.composite) else {
            let mut sums = Sums::new(Some(self.algorithm()));
            values.for_each(|(value, _)| sums.add(value));
            return Self { composite: true, ..sums.finish().1.unwrap_or_default() };
        };
        let number = |value: &[u8]| value.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
        let whole = values
            .fold(0, |before, (value, size)| crc_fast::checksum_combine(crc, before, number(value), size));
        let skipped = if self.algorithm() == Algorithm::Crc64Nvme { 0 } else { 4 };
        Self { value: whole.to_be_bytes()[skipped..].to_vec(), ..self.clone() }
    }
}

pub(super) struct Sums {
    md5: Md5,
    other: Option<Box<Other>>,
}

enum Other {
    Crc32(Crc32),
    Crc32c(Crc32c),
    Crc64Nvme(Crc64Nvme),
    Sha1(Sha1),
    Sha256(Sha256),
}

impl Sums {
    pub(super) fn new(algorithm: Option<Algorithm>) -> Self {
        let other = algorithm.map(|algorithm| match algorithm {
            Algorithm::Crc32 => Other::Crc32(Crc32::new()),
            Algorithm::Crc32c => Other::Crc32c(Crc32c::new()),
            Algorithm::Crc64Nvme => Other::Crc64Nvme(Crc64Nvme::new()),
            Algorithm::Sha1 => Other::Sha1(Sha1::new()),
            Algorithm::Sha256 => Other::Sha256(Sha256::new()),
        });
        Self { md5: Md5::new(), other: other.map(Box::new) }
    }

    pub(super) fn finish(self) -> (Vec<u8>, Option<Checksum>) {
        let other = self.other.map(|other| match *other {
            Other::Crc32(sum) => (Algorithm::Crc32, sum.finalize().to_vec()),
            Other::Crc32c(sum) => (Algorithm::Crc32c, sum.finalize().to_vec()),
            Other::Crc64Nvme(sum) => (Algorithm::Crc64Nvme, sum.finalize().to_vec()),
            Other::Sha1(sum) => (Algorithm::Sha1, sum.finalize().to_vec()),
            Other::Sha256(sum) => (Algorithm::Sha256, sum.finalize().to_vec()),
        });
        let checksum =
            other.map(|(algorithm, value)| Checksum { algorithm: algorithm.into(), value, composite: false });
        (self.md5.finalize().to_vec(), checksum)
    }
}

impl Hasher for Sums {
    fn add(&mut self, bytes: &[u8]) {
        self.md5.update(bytes);
        match self.other.as_deref_mut() {
            Some(Other::Crc32(sum)) => sum.update(bytes),
            Some(Other::Crc32c(sum)) => sum.update(bytes),
            Some(Other::Crc64Nvme(sum)) => sum.update(bytes),
            Some(Other::Sha1(sum)) => sum.update(bytes),
            Some(Other::Sha256(sum)) => sum.update(bytes),
            None => {}
        }
    }
}

/// What a request says about its body.
#[derive(Default)]
pub(super) struct Claimed {
    pub(super) algorithm: Option<Algorithm>,
    md5: Option<Vec<u8>>,
    /// Base64.
    pub(super) value: Option<String>,
    /// Set if the value follows the body.
    trailer: Option<(String, Option<TrailingHeaders>)>,
}

impl Claimed {
    pub(super) fn of(headers: &HeaderMap, trailers: Option<TrailingHeaders>) -> S3Result<Self> {
        let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
        let md5 = text("content-md5").map(|md5| {
            let md5 = BASE64_STANDARD.decode(md5).ok().filter(|md5| md5.len() == 16);
            md5.ok_or_else(|| s3_error!(InvalidDigest, "content-md5 must be 16 bytes in base64"))
        });
        let trailer = text("x-amz-trailer").map(str::to_ascii_lowercase);
        let given = headers.keys().map(AsRef::as_ref).find(|name: &&str| algorithm_of_header(name).is_some());
        let mut named: Vec<Algorithm> =
            headers.keys().filter_map(|name| algorithm_of_header(name.as_str())).collect();
        let trailing = trailer.as_deref().map(|name| name.trim_start_matches("x-amz-checksum-"));
        for name in [trailing, text("x-amz-sdk-checksum-algorithm"), text("x-amz-checksum-algorithm")]
            .into_iter()
            .flatten()
        {
            named.push(Algorithm::named(name)?);
        }
        if named.iter().any(|algorithm| *algorithm != named[0]) {
            return Err(s3_error!(InvalidRequest, "a request must have at most one kind of checksum"));
        }
        Ok(Self {
            algorithm: named.pop(),
            md5: md5.transpose()?,
            value: given.and_then(text).map(str::to_owned),
            trailer: trailer.map(|name| (name, trailers)),
        })
    }

    /// Called after the whole body was read.
    pub(super) fn check(&self, md5: &[u8], checksum: Option<&Checksum>) -> S3Result {
        if self.md5.as_ref().is_some_and(|claimed| claimed != md5) {
            return Err(s3_error!(BadDigest, "the body does not match content-md5"));
        }
        let trailing = self.trailer.as_ref().map(|(name, trailers)| {
            let value = trailers
                .as_ref()
                .and_then(|it| it.read(|all| Some(all.get(name)?.to_str().ok()?.to_owned()))?);
            value.ok_or_else(|| s3_error!(IncompleteBody, "the trailer {name} is missing"))
        });
        let found = checksum.map(|checksum| checksum.text(0));
        if [&self.value, &trailing.transpose()?]
            .into_iter()
            .any(|claimed| claimed.is_some() && *claimed != found)
        {
            return Err(s3_error!(BadDigest, "the body does not match its checksum"));
        }
        Ok(())
    }
}

/// `s3s` would leave the section out, and so read another key or a shorter prefix.
pub(super) fn check_no_cdata(xml: &[u8]) -> S3Result {
    if xml.windows(3).any(|it| it == b"<![") {
        return Err(s3_error!(MalformedXML, "CDATA sections are not supported; use entities such as &amp;"));
    }
    Ok(())
}

/// Compares the XML of a request with its checksums.
pub(super) fn check_xml<T>(request: &S3Request<T>) -> S3Result {
    let Some(Xml(body)) = request.extensions.get() else { return Ok(()) };
    let claimed = Claimed::of(&request.headers, None)?;
    let mut sums = Sums::new(claimed.algorithm);
    let body = body.lock().unwrap_or_else(PoisonError::into_inner);
    check_no_cdata(&body)?;
    sums.add(&body);
    let (md5, checksum) = sums.finish();
    claimed.check(&md5, checksum.as_ref())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::naming::message::Extent;

    fn checksum(algorithm: Algorithm, bytes: &[u8]) -> Checksum {
        let mut sums = Sums::new(Some(algorithm));
        sums.add(bytes);
        sums.finish().1.unwrap()
    }

    proptest! {
        #[test]
        fn the_crcs_of_parts_join_to_that_of_the_whole(contents in prop::collection::vec(any::<Vec<u8>>(), 1..4)) {
            for algorithm in [Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Crc64Nvme] {
                let part = |content: &Vec<u8>| Part {
                    extent: Extent { block: vec![], size_bytes: content.len() as u64 },
                    checksum: Some(checksum(algorithm, content)),
                    ..Part::default()
                };
                let (parts, whole) = (contents.iter().map(part).collect::<Vec<_>>(), checksum(algorithm, &contents.concat()));
                prop_assert_eq!(whole.of_parts(&parts.iter().collect::<Vec<_>>()), whole);
            }
        }
    }
}
