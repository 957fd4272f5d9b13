//! AWS Signature Version 4, for clients of S3 and the server of SQS.

use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};

pub const ALGORITHM: &str = "AWS4-HMAC-SHA256";

/// The signature of a canonical request, in hexadecimal. `time`: like `20130524T000000Z`. `scope`:
/// `DATE/REGION/SERVICE/aws4_request`.
pub fn signature(secret: &str, time: &str, scope: &str, request: &[u8]) -> String {
    sign_text(
        secret,
        scope,
        &format!("{ALGORITHM}\n{time}\n{scope}\n{}", hex::encode(Sha256::digest(request))),
    )
}

/// The signature of any text, such as the policy of a form.
pub fn sign_text(secret: &str, scope: &str, text: &str) -> String {
    // HMAC accepts keys of any length.
    let sign = |key: Vec<u8>, part: &str| {
        Hmac::<Sha256>::new_from_slice(&key)
            .map_or_default(|mac| mac.chain_update(part).finalize().into_bytes().to_vec())
    };
    hex::encode(scope.split('/').chain([text]).fold(format!("AWS4{secret}").into_bytes(), sign))
}
