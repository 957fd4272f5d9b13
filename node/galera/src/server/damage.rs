//! The errors with which InnoDB reports damaged pages and failed reads. It has no counter for them.

use quartet_findings::UNKNOWN_PLACE;

use super::logs::split_level;

/// How the messages about damage begin. The path of the table follows in quotes.
const DAMAGE: [&str; 2] = [
    "InnoDB: Failed to read page ",
    // After `CHECK TABLE` has marked the table as corrupted, its pages are no longer read.
    "Got error 1877 when reading table ",
];
/// The header of the page is damaged too. The path follows without quotes.
const WRONG_HEADER: &str = "InnoDB: Space id and page no stored in the page, read in from ";
/// Names no file. It is the only message about a page of zeros.
const CORRUPTION: &str = "InnoDB: We detected index corruption";
/// The number of the operating system's error follows.
const READ_ERROR: &str = "InnoDB: Read error ";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DataFault {
    /// Where, such as "the database shop".
    Damage(String),
    /// With the operating system's error.
    Read(i32),
}

impl DataFault {
    /// `line` must be the first one of a message. A client can get its own text into the log, but never to the beginning
    /// of a message.
    pub(super) fn parse(line: &str) -> Option<Self> {
        let ("ERROR", text) = split_level(line) else { return None };
        if let Some(rest) = text.strip_prefix(READ_ERROR) {
            return rest.split(' ').next()?.parse().ok().map(Self::Read);
        }

        if text.starts_with(CORRUPTION) {
            return Some(Self::Damage(UNKNOWN_PLACE.to_owned()));
        }

        let path = match text.strip_prefix(WRONG_HEADER) {
            Some(rest) => rest.split(' ').next()?,
            None => DAMAGE.iter().find_map(|start| text.strip_prefix(start))?.split('\'').nth(1)?,
        };
        let place = match path.rsplit('/').nth(1).filter(|folder| *folder != ".") {
            // MariaDB encodes special characters in the names of files.
            Some(folder) => format!("the database {}", folder.replace("@002d", "-")),
            None => "InnoDB's system files".to_owned(),
        };
        Some(Self::Damage(place))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Messages of MariaDB 10.11.19.
    #[test]
    fn only_messages_that_begin_with_the_error_count() {
        let parse = |text: &str| DataFault::parse(&format!("2027-01-03  3:17:52 9 [ERROR] {text}"));
        let damage = |place: &str| Some(DataFault::Damage(place.to_owned()));
        let page = |file: &str| {
            format!(
                "InnoDB: Failed to read page 12 from file '{file}': Page read from tablespace is corrupted."
            )
        };

        assert_eq!(parse(&page("./my@002dshop/d.ibd")), damage("the database my-shop"));
        assert_eq!(parse(&page("./ibdata1")), damage("InnoDB's system files"));
        assert_eq!(parse("Got error 1877 when reading table './shop/d'"), damage("the database shop"));
        assert_eq!(parse("InnoDB: Read error 5 of page 12 in file ./shop/d.ibd"), Some(DataFault::Read(5)));
        assert_eq!(
            parse(&format!("Event Scheduler: [app@%][shop.e] [ERROR] {}", page("./shop/d.ibd"))),
            None
        );
    }
}
