//! Checks of the installed server before it is started: its version, and whether it accepts the user's settings.

use std::io;
use std::path::Path;
use std::process::{ExitStatus, Stdio};

use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;

use super::recovered;
use super::{Children, PROGRAM};

/// A release of MariaDB. `Display` is its series, like `10.11`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    major: u16,
    minor: u16,
    patch: u16,
}

/// The supported series. The patch level is the first one that quotes the names of other members before it passes them
/// to a shell (CVE-2026-49261). Anything that can reach the server's port can claim to be a member.
const SUPPORTED: [Version; 3] = [version(10, 11, 18), version(11, 4, 12), version(11, 8, 8)];

/// The releases that our tests run with. Any other one is tested when a member first starts with it.
const TESTED: [Version; 1] = [version(10, 11, 19)];

const fn version(major: u16, minor: u16, patch: u16) -> Version {
    Version { major, minor, patch }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VersionError {
    #[error("cannot read the version of {PROGRAM} from {0:?}")]
    Unknown(String),
    #[error("cannot read the version of the data: {0}")]
    Unreadable(String),
    #[error("MariaDB {0} is not supported: use an image of MariaDB 10.11, 11.4 or 11.8")]
    Unsupported(Version),
    #[error(
        "the data was upgraded to MariaDB {data}, and MariaDB {server} cannot use it: set spec.version or spec.image to MariaDB {data} again. \
         Only while other members serve clients, you can delete this member's volume claim and pod to get a copy from them"
    )]
    Downgrade { data: Version, server: Version },
}

impl Version {
    /// The version of the installed server.
    pub async fn installed(children: &Children) -> Result<Self, VersionError> {
        let output = run(children, Command::new(PROGRAM).arg("--version")).await;
        Self::parse(&output.map_or_else(|error| error.to_string(), |(_, output)| output))
    }

    /// Parses `mariadbd  Ver 10.11.19-MariaDB-… for …`.
    fn parse(output: &str) -> Result<Self, VersionError> {
        let unknown = || VersionError::Unknown(output.chars().take(200).collect());
        let number =
            output.split_whitespace().skip_while(|word| *word != "Ver").nth(1).ok_or_else(unknown)?;
        let version: Self = number.parse().map_err(|()| unknown())?;
        let is_supported = SUPPORTED.iter().any(|known| known.series() == version.series());
        if is_supported { Ok(version) } else { Err(VersionError::Unsupported(version)) }
    }

    pub fn series(self) -> (u16, u16) {
        (self.major, self.minor)
    }

    pub(super) fn is_tested(self) -> bool {
        TESTED.contains(&self)
    }

    /// Whether it is safe to let this server run a program when the cluster's membership changes.
    pub fn quotes_names(self) -> bool {
        SUPPORTED.iter().any(|known| known.series() == self.series() && self >= *known)
    }
}

impl std::fmt::Display for Version {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

/// Parses `10.11.19-MariaDB`, or a series such as `10.11`.
impl std::str::FromStr for Version {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut numbers = text.trim().split(['.', '-']).map(|number| number.parse().ok());
        let mut next = || numbers.next().flatten();
        Ok(Self { major: next().ok_or(())?, minor: next().ok_or(())?, patch: next().unwrap_or(0) })
    }
}

/// Results of the checks that the manager runs when it starts.
#[derive(Clone, Debug)]
pub struct Installed {
    pub version: Result<Version, VersionError>,
    /// Why the server rejects the user's settings. It is then started without them.
    pub refusal: Option<String>,
}

/// Checks these lines of `[mysqld]`. Returns the server's errors if it would not start with them, usually because of a
/// misspelled name. A temporary file is written to `run_dir`.
pub async fn refusal(children: &Children, run_dir: &Path, config: &str) -> io::Result<Option<String>> {
    if config.is_empty() {
        return Ok(None);
    }
    let path = run_dir.join("candidate.cnf");
    std::fs::write(&path, format!("[mysqld]\n{config}"))?;
    let mut command = Command::new(PROGRAM);
    command.arg(format!("--defaults-file={}", path.display())).args(["--verbose", "--help"]);
    let (status, output) = run(children, &mut command).await?;
    let errors =
        || recovered::errors(output.lines()).unwrap_or_else(|| "the server reported no error".into());
    Ok((!status.success()).then(errors))
}

const OUTPUT_BYTES_MAX: u64 = 64 << 10;

/// Runs the command to its end. Returns its stdout followed by its stderr.
pub(crate) async fn run(children: &Children, command: &mut Command) -> io::Result<(ExitStatus, String)> {
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = children.spawn(command.stdin(Stdio::null()))?;
    let (output, errors) = tokio::join!(read(child.stdout.take()), read(child.stderr.take()));
    let status = children.wait(&mut child).await?;
    Ok((status, String::from_utf8_lossy(&[output, errors].concat()).into_owned()))
}

/// Keeps the first [`OUTPUT_BYTES_MAX`], and reads the rest so that the program does not block. Read errors are
/// ignored: the output is only for people, and the exit status decides.
async fn read(output: Option<impl AsyncRead + Unpin>) -> Vec<u8> {
    let mut text = Vec::new();
    if let Some(mut output) = output {
        let _ = (&mut output).take(OUTPUT_BYTES_MAX).read_to_end(&mut text).await;
        let _ = tokio::io::copy(&mut output, &mut tokio::io::sink()).await;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(version: &str) -> Result<Version, VersionError> {
        Version::parse(&format!("mariadbd  Ver {version} for debian-linux-gnu on x86_64"))
    }

    #[test]
    fn only_three_series_are_supported() {
        for supported in
            ["10.11.6-MariaDB", "10.11.19-MariaDB-0+deb12u1-log", "11.4.2-MariaDB", "11.8.3-MariaDB"]
        {
            assert!(parse(supported).is_ok(), "{supported}");
        }
        for other in ["10.6.27-MariaDB", "11.7.2-MariaDB", "12.3.2-MariaDB-ubu2404"] {
            let error = parse(other).unwrap_err();
            assert!(matches!(error, VersionError::Unsupported(_)), "{other}: {error}");
        }
        assert!(parse("12.3.2-MariaDB").unwrap_err().to_string().contains("MariaDB 12.3 is not supported"));
        assert!(matches!(Version::parse("no such file"), Err(VersionError::Unknown(_))));
    }

    #[test]
    fn versions_that_pass_unquoted_names_to_a_shell_are_detected() {
        let quotes = |version| parse(version).unwrap().quotes_names();
        for safe in ["10.11.18-MariaDB", "10.11.100", "11.4.12-MariaDB", "11.8.8-MariaDB", "11.8.9-MariaDB"] {
            assert!(quotes(safe), "{safe}");
        }
        for unsafe_one in ["10.11.17-MariaDB", "11.4.11-MariaDB", "11.8.7-MariaDB"] {
            assert!(!quotes(unsafe_one), "{unsafe_one}");
        }
    }
}
