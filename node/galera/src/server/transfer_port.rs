//! The port on which a server receives a full copy.
//!
//! The donor of a joiner that crashed may still be sending, and must not reach the next server. So the servers at one
//! address take the ports in turn. The run directory remembers the last one, and lasts as long as the pod's address.

use std::path::Path;
use std::time::SystemTime;
use std::{fs, io};

use quartet_client::galera::ROTATED_PORTS;

use super::config::transfer_port;

pub(crate) const FILE: &str = "transfer-port";

pub(crate) fn take(run: &Path) -> io::Result<u16> {
    let path = run.join(FILE);
    // Without a last port, any one is as good as another.
    let last = fs::read_to_string(&path).ok().and_then(|text| text.parse::<u16>().ok());
    let port = match last {
        Some(last) => ROTATED_PORTS.into_iter().find(|port| *port > last).unwrap_or(*ROTATED_PORTS.start()),
        None => transfer_port(SystemTime::now()),
    };

    fs::create_dir_all(run)?;
    fs::write(path, port.to_string())?;
    Ok(port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_returns_only_after_all_others() {
        let run = tempfile::tempdir().unwrap();
        let mut ports: Vec<u16> = (0..32).map(|_| take(run.path()).unwrap()).collect();
        assert_eq!(ports.split_off(16), ports);

        ports.sort_unstable();
        assert!(ports.into_iter().eq(ROTATED_PORTS));
    }
}
