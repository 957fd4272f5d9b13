//! Galera's state file, `grastate.dat`. Its position is never used, because it can be outdated and the storage engine
//! has the right one. It is read only because it shows whether Galera considers the data inconsistent.

use uuid::Uuid;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Saved {
    /// None if the line is missing or invalid. Nil if Galera marked the data.
    pub cluster: Option<Uuid>,
    pub seqno: Option<i64>,
}

pub fn read(text: &str) -> Saved {
    let mut saved = Saved::default();
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let Some((name, value)) = line.split_once(':') else { continue };
        match (name.trim(), value.trim()) {
            ("uuid", value) => saved.cluster = value.parse().ok(),
            ("seqno", value) => saved.seqno = value.parse().ok(),
            _ => {}
        }
    }
    saved
}

/// The content to write before each start. Galera uses the position that is passed to it only if this file has the same
/// UUID and no seqno.
pub fn write(cluster: Uuid, safe_to_bootstrap: bool) -> String {
    let safe = u8::from(safe_to_bootstrap);
    format!(
        "# GALERA saved state\nversion: 2.1\nuuid:    {cluster}\nseqno:   -1\nsafe_to_bootstrap: {safe}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The file of Galera 26.4.23 after a kill.
    const KILLED: &str = "# GALERA saved state\nversion: 2.1\nuuid:    7bec1de7-e5b2-11f1-8da7-aa0419e22e6c\n\
                          seqno:   -1\nsafe_to_bootstrap: 1\n";

    #[test]
    fn galeras_file_is_parsed_and_reproduced() {
        let cluster = "7bec1de7-e5b2-11f1-8da7-aa0419e22e6c".parse().unwrap();
        assert_eq!(read(KILLED), Saved { cluster: Some(cluster), seqno: Some(-1) });
        assert_eq!(write(cluster, true), KILLED);
    }

    #[test]
    fn invalid_content_is_ignored() {
        for text in ["", "uuid", "uuid: 12\nseqno: many", "\u{0}\u{0}"] {
            assert_eq!(read(text), Saved::default(), "{text:?}");
        }
    }
}
