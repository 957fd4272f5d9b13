//! A manager without a server. The test sends its events.

use quartet_client::galera::MemberState;

use super::status_poller::{StatusPoller, StatusResponse};
use super::*;
use crate::decide::Start;
use crate::server::Server;
use crate::server::sql::Sql;
use crate::server::status::tests::status;

pub(super) fn at(seqno: u64) -> Position {
    Position { cluster: Uuid::from_u128(7), seqno }
}

pub(super) struct Fixture {
    pub(super) manager: Manager,
    pub(super) responses: watch::Sender<Option<StatusResponse>>,
    _volume: tempfile::TempDir,
    pub(super) inputs: watch::Sender<Inputs>,
    _stops: watch::Sender<u32>,
}

impl Fixture {
    pub(super) fn new() -> Self {
        Self::with_history(None)
    }

    /// The volume's data has this history.
    pub(super) fn with_history(history: Option<Uuid>) -> Self {
        let root = tempfile::tempdir().unwrap();
        let volume = Arc::new(Volume::open(root.path()).unwrap());
        let identity = volume.identity().unwrap();
        let (inputs_sender, inputs) = watch::channel(Published::example_inputs());
        let (stops_sender, stops) = watch::channel(0);
        let (manager, _) = Manager::new(Parts {
            options: Arc::new(Published::example_options()),
            volume,
            children: Children::default(),
            installed: Installed { version: Ok("10.11.19".parse().unwrap()), refusal: None },
            inputs,
            peers: Peers::new(2, quartet_security::Security::default()).unwrap(),
            proxies: Proxies::default(),
            compared: watch::Sender::default().subscribe(),
            identity,
            history,
            commands: mpsc::channel(1).1,
            stops,
        });
        let responses = watch::channel(None).0;
        Self { manager, responses, _volume: root, inputs: inputs_sender, _stops: stops_sender }
    }

    pub(super) fn start_server(&mut self, start: &Start) -> &mut RunningServer {
        let (responses, response) = watch::channel(None);
        self.responses = responses;
        let sql = Sql::new(std::path::Path::new("/nowhere/mysqld.sock"));
        let running =
            RunningServer::new(Server::none(), sql, start, None, StatusPoller::with_responses(response));
        self.manager.state = State::Running(Box::new(running));
        self.manager.state.running_mut().unwrap()
    }

    /// Sends a status that is `ago` old, with so many failed polls since.
    pub(super) fn report_status(&mut self, changed: &[(&str, &str)], ago: Duration, failed_polls: u32) {
        let at = Instant::now().checked_sub(ago).unwrap();
        let (status, version) = (status(changed), String::new());
        self.responses.send_replace(Some(StatusResponse { asked: at, at, status, version, failed_polls }));
        self.manager.state.running_mut().unwrap().update(Instant::now());
    }

    pub(super) fn state(&self) -> MemberState {
        self.manager.to_publish(Instant::now()).member.state
    }
}

pub(super) fn found(position: Position) -> Found {
    Found::Data { position, doubt: None, torn: false }
}

/// Too few failed polls to prove that the server hangs: the manager may have been paused, too.
pub(super) const FEW_FAILED_POLLS: u32 = 4;

impl Published {
    /// Member 2 of `shop`, at the start of the manager.
    pub(crate) fn example() -> Self {
        let identity = Identity { incarnation: Uuid::from_u128(5), held_data: false };
        Self::unknown(&Self::example_options(), &identity, &Self::example_inputs())
    }

    pub(crate) fn example_options() -> Options {
        Options {
            security: quartet_security::Security::default(),
            backups: quartet_backup::Backups::default(),
            ordinal: 2,
            address: std::net::Ipv4Addr::LOCALHOST.into(),
            data: "/data".into(),
            settings: "/settings.json".into(),
            passwords: "/passwords".into(),
            run_dir: "/run".into(),
            program: None,
            http: ([127, 0, 0, 1], 0).into(),
            admin: ([127, 0, 0, 1], 0).into(),
            admin_token_file: "/token".into(),
            drain_timeout: Duration::ZERO,
            gcache_bytes: 1,
            buffer_pool_bytes: 1,
            snapshot_isolation: false,
            server_config: String::new(),
            restore_point_interval: None,
        }
    }

    pub(super) fn example_inputs() -> Inputs {
        let settings = r#"{"name":"shop","namespace":"default","clusterName":"shop-1","members":["a","b","c"],
            "sst":"mariabackup","schema":"h","databases":[],"users":[],"proxy":{"balance":"roundrobin"}}"#;
        Inputs { settings: serde_json::from_str(settings).unwrap(), passwords: vec![], revision: Some(1) }
    }
}
