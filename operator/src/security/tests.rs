//! Random changes of the spec, deleted Secrets and passing time, while members apply their files at random moments.

use std::collections::BTreeMap;

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Secret;
use quartet_client::security::{CA, CERTIFICATE, KEY, MODE, Mode, PUBLIC_CERTIFICATE, REVISION};
use quartet_console::fleet::Kind;
use quartet_crds::{
    common::{Auth, Tls},
    conditions::Reason,
};
use quartet_security::certificate::{self, Pair};
use serde_json::json;

use super::{ClientAuth, Files, Secured, Seen, complete, faults, mode};
use crate::{
    children::{
        Parent,
        secrets::{admin, secret, text},
        services::{port, service},
    },
    fixture::{seeds, settings},
    members::Members,
    plan::{Child, Object, Plan},
    reconcile::Inputs,
};

struct World {
    tls: Tls,
    auth: Option<Auth>,
    /// `status.open`.
    was_open: bool,
    inputs: Inputs,
    secrets: BTreeMap<String, Secret>,
    /// What each member has applied.
    members: [Files; 3],
    /// `appProtocol` of the ports `http` and `s3`.
    protocols: Vec<Option<String>>,
}

impl World {
    fn new(tls: Tls) -> Self {
        let inputs = Inputs {
            settings: settings(),
            now: "2026-01-01T00:00:00Z".parse().unwrap(),
            ids: Default::default(),
            secret: "0".repeat(64),
        };
        Self {
            tls,
            auth: None,
            was_open: false,
            inputs,
            secrets: BTreeMap::new(),
            members: Default::default(),
            protocols: Vec::new(),
        }
    }

    fn files(&self, name: &str) -> Files {
        self.secrets.get(name).map_or_default(Files::of)
    }

    /// Returns the faults, and the reason of the plan.
    fn reconcile(&mut self) -> (Vec<String>, Reason) {
        let members = Members { secret: self.secrets.get("demo-admin").cloned(), ..Members::default() };
        let secured = Secured {
            parent: parent(),
            members: vec![&members],
            tls: &self.tls,
            auth: Some(ClientAuth {
                spec: self.auth.as_ref(),
                was_open: self.was_open,
                http_port: 8100,
                redis_port: Some(6379),
            }),
            console: Kind::Sync,
            dns_names: vec!["*.s3.example.com".to_owned()],
            connection_secrets: vec!["demo-app".to_owned()],
        };
        let live = self.files("demo-admin");
        let behind = self.members.iter().filter(|it| it.get(REVISION) != live.get(REVISION));
        let own =
            self.secrets.iter().filter(|(name, _)| name.contains("-token-") || name.ends_with("-ca-key"));
        let seen = Seen {
            own: own.map(|(name, secret)| (name.clone(), secret.clone())).collect(),
            named: self.secrets.clone(),
            behind: live.get(REVISION).map(|_| behind.map(|_| "demo-0".to_owned()).collect()),
        };
        let mut plan = Plan::<()>::settled();
        let app = secret(&parent(), "demo-app".to_owned(), BTreeMap::new(), None);
        plan.apply = vec![Child::new(admin(&parent(), members.secret.as_ref(), "x")), Child::new(app)];
        let ports = vec![port("http", 8080), port("s3", 9000)];
        plan.apply.insert(0, Child::new(service(&parent(), "demo", BTreeMap::new(), ports)));
        complete(&mut plan, &secured, &seen, &self.inputs).unwrap();
        let Object::Service(service) = plan.apply.remove(0).object else { panic!() };
        self.protocols = service.spec.unwrap().ports.unwrap().into_iter().map(|it| it.app_protocol).collect();
        let faults = faults(&secured, &seen).iter().map(ToString::to_string).collect();
        self.was_open = secured.is_open();
        for child in plan.apply {
            let (name, Object::Secret(mut secret)) = (child.name().to_owned(), child.object) else {
                panic!()
            };
            (secret.metadata.uid, secret.metadata.resource_version) = (Some("1".into()), Some("1".into()));
            self.secrets.insert(name, *secret);
        }
        for name in plan.unwanted.iter().map(Child::name).chain(plan.delete.iter().map(|it| it.name.as_str()))
        {
            self.secrets.remove(name);
        }
        self.inputs.now += SignedDuration::from_secs(20);
        self.inputs.secret = self.inputs.now.to_string();
        (faults, plan.reason)
    }

    fn settle(&mut self) {
        for _ in 0..20 {
            self.reconcile();
            self.members = [(); 3].map(|()| self.files("demo-admin"));
        }
        let before = self.secrets.clone();
        assert_eq!(self.reconcile().1, Reason::Settled);
        assert!(self.secrets == before, "the Secrets keep changing");
    }

    fn give(&mut self, name: &str, values: &[(&str, &str)]) {
        let data = values.iter().map(|(key, value)| ((*key).to_owned(), text(value))).collect();
        self.secrets.insert(name.to_owned(), secret(&parent(), name.to_owned(), data, None));
    }
}

fn parent() -> Parent {
    let text = str::to_owned;
    Parent {
        api_version: text("v1"),
        kind: text("Toy"),
        label: "toy",
        name: text("demo"),
        namespace: text("shop"),
        uid: text("1"),
    }
}

fn tls(enabled: bool, required: bool) -> Tls {
    Tls { enabled, required: enabled && required, secret_name: None }
}

/// Whether `ca` contains the issuer of the certificate in these files.
fn trusts(ca: Option<&str>, shown: &Files) -> bool {
    let issuer = certificate::read(shown.get(CERTIFICATE).unwrap()).unwrap().issuer;
    let mut all = ca.unwrap().split_inclusive("-----END CERTIFICATE-----\n");
    all.any(|ca| certificate::read(ca).unwrap().subject == issuer)
}

fn can_connect(from: &Files, to: &Files) -> bool {
    if from.mode() < Mode::Connect {
        return to.mode() < Mode::Enabled;
    }
    to.mode() >= Mode::Accept && trusts(from.get(CA), to) && trusts(to.get(CA), from)
}

#[test]
fn members_and_the_operator_can_always_connect_and_end_as_the_spec_says() {
    for seed in seeds(25) {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut world = World::new(tls(random.bool(), random.bool()));
        world.settle();
        for step in 0..150 {
            match random.u8(0..30) {
                0 | 1 => world.tls = tls(random.u8(0..3) > 0, random.bool()),
                2 => drop(world.secrets.remove("demo-ca-key")),
                3 => drop(world.secrets.remove("demo-ca")),
                4..18 => world.members[random.usize(0..3)] = world.files("demo-admin"),
                _ => {
                    let is_ready = world.reconcile().1 == Reason::Settled;
                    assert!(
                        !is_ready || world.files("demo-admin").mode() == mode::wanted(&world.tls),
                        "seed {seed}"
                    );
                }
            }
            let operator = world.files("demo-admin");
            assert!(operator.mode() == Mode::Off || world.protocols[0].is_some(), "seed {seed}");
            for to in &world.members {
                let all = world.members.iter().chain([&operator]).all(|from| can_connect(from, to));
                assert!(all, "seed {seed}, step {step}");
            }
        }
        world.settle();
        let (files, for_clients) = (world.files("demo-admin"), world.files("demo-ca"));
        assert_eq!(files.mode(), mode::wanted(&world.tls), "seed {seed}");
        assert_eq!(for_clients.get(CA), world.files("demo-app").get(CA));
        assert_eq!(world.protocols, [world.tls.enabled.then(|| "tcp".to_owned()), None], "seed {seed}");
        let newest = world.files("demo-ca-key");
        assert_eq!(for_clients.get(CA), newest.get(CERTIFICATE).filter(|_| world.tls.enabled), "seed {seed}");
        let key = newest.get(KEY).unwrap_or("none");
        assert!(files.iter().chain(for_clients.iter()).all(|(_, text)| !text.contains(key)));
    }
}

#[test]
fn for_twenty_years_a_client_that_reads_the_ca_every_four_weeks_sees_a_valid_certificate() {
    let mut world = World::new(tls(true, true));
    world.settle();
    let (mut known, mut authorities) = (world.files("demo-ca"), Vec::new());
    for week in 0..20 * 52 {
        world.inputs.now += SignedDuration::from_hours(7 * 24);
        for _ in 0..2 {
            world.reconcile();
            world.members = [(); 3].map(|()| world.files("demo-admin"));
        }
        let facts = certificate::read(world.members[0].get(CERTIFICATE).unwrap()).unwrap();
        assert!(facts.expires.duration_since(world.inputs.now).as_hours() > 60 * 24, "week {week}");
        assert!(trusts(known.get(CA), &world.members[0]), "week {week}");
        if week % 4 == 0 {
            known = world.files("demo-ca");
        }
        assert!(facts.names.contains("*.s3.example.com"));
        authorities.push(facts.issuer);
    }
    authorities.dedup();
    assert_eq!(authorities.len(), 3);
}

#[test]
fn a_damaged_secret_does_not_lower_the_mode() {
    for damage in [&[(MODE, "")][..], &[(MODE, "on")], &[(MODE, ""), (CERTIFICATE, "")]] {
        let mut world = World::new(tls(true, true));
        world.settle();
        let data = world.secrets.get_mut("demo-admin").unwrap().data.as_mut().unwrap();
        data.extend(damage.iter().map(|(name, value)| ((*name).to_owned(), text(value))));
        world.reconcile();
        assert_eq!(world.files("demo-admin").get(MODE), Some("required"), "{damage:?}");
    }
}

#[test]
fn a_certificate_is_renewed_while_no_member_answers() {
    let mut world = World::new(tls(true, false));
    world.settle();
    world.members = Default::default();
    world.inputs.now += SignedDuration::from_hours(500 * 24);
    assert_eq!(world.reconcile().1, Reason::Securing);
    assert!(
        certificate::read(world.files("demo-admin").get(CERTIFICATE).unwrap()).unwrap().expires
            > world.inputs.now
    );
}

#[test]
fn a_wrong_certificate_of_the_user_is_named_and_the_last_one_stays() {
    let mut world = World::new(Tls { secret_name: Some("public".into()), ..tls(true, false) });
    assert_eq!(world.reconcile().0, ["spec.tls.secretName: Secret \"public\" not found in this namespace"]);
    let (now, day) = (world.inputs.now, SignedDuration::from_hours(24));
    let ca = Pair::authority("public", now, day).unwrap();
    let own = ca.issue(&["shop.example".to_owned()].into(), now, day).unwrap();
    let saved = format!("\u{feff}{}", own.certificate.replace('\n', "\r\n"));
    world.give("public", &[(CERTIFICATE, &saved), (KEY, own.key.trim()), (CA, &ca.certificate)]);
    world.settle();
    assert!(world.files("demo-ca").get(CA).unwrap().ends_with(&ca.certificate));
    assert!(
        !world.files("demo-admin").get(CA).unwrap().contains(&ca.certificate),
        "its certificates are no members"
    );
    world.give("public", &[(CERTIFICATE, &own.certificate), (KEY, &ca.key)]);
    assert!(world.reconcile().0[0].ends_with("the key does not belong to the first certificate"));
    assert_eq!(world.files("demo-admin").get(PUBLIC_CERTIFICATE), Some(own.certificate.as_str()));
}

#[test]
fn tokens_are_generated_replaced_and_revoked_and_the_members_are_never_open_meanwhile() {
    let mut world = World::new(tls(false, false));
    let auth = |tokens| Some(serde_json::from_value(json!({"tokens": tokens})).unwrap());
    let own = json!({"name": "own", "readOnly": true, "secretRef": {"name": "mine"}});
    let token = |world: &World, name: &str| {
        let tokens = world.files("demo-admin").tokens().unwrap();
        assert!(!tokens.open && world.secrets.contains_key("demo-admin"));
        tokens.tokens.into_iter().find(|it| it.name == name).map(|it| (it.token, it.read_only))
    };
    world.auth = auth(json!([{"name": "app"}, own]));
    assert!(world.reconcile().0[0].starts_with("spec.auth.tokens[1].secretRef: Secret \"mine\" not found"));
    assert_eq!(token(&world, "own"), None);
    world.give("mine", &[("token", "secret\r\n")]);
    world.settle();
    let first = token(&world, "app").unwrap().0;
    assert_eq!(world.files("demo-token-app").get("token"), Some(first.as_str()));
    world.secrets.remove("demo-token-app");
    world.give("mine", &[("token", "two words")]);
    world.settle();
    assert_ne!(token(&world, "app").unwrap().0, first);
    assert_eq!(token(&world, "own"), Some(("secret".to_owned(), true)));
    world.auth = auth(json!([own]));
    world.settle();
    assert!(token(&world, "app").is_none() && !world.secrets.contains_key("demo-token-app"));
    world.auth = None;
    world.settle();
    assert!(token(&world, "app").is_some() && token(&world, "own").is_none());
}

#[test]
fn a_resource_is_not_settled_before_its_members_have_an_added_token() {
    let mut world = World::new(tls(true, false));
    world.settle();

    world.auth = serde_json::from_value(json!({"tokens": [{"name": "app"}, {"name": "reports"}]})).unwrap();
    assert_eq!(world.reconcile().1, Reason::Securing);
}

#[test]
fn only_the_spec_opens_or_closes_the_members() {
    for seed in seeds(80) {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut world = World::new(tls(random.bool(), false));
        let mut is_open = false;

        for step in 0..40 {
            let choices =
                [json!(null), json!({}), json!({"open": true}), json!({"tokens": [{"name": "other"}]})];
            match random.u8(0..5) {
                0 => drop(world.secrets.remove("demo-admin")),
                1 => drop(world.secrets.remove("demo-token-app")),
                2 => world.give("demo-admin", &[("tokens.json", "damaged")]),
                _ => world.auth = serde_json::from_value(random.choice(choices).unwrap()).unwrap(),
            }
            is_open = world.auth.as_ref().map_or(is_open, |auth| auth.open);

            for _ in 0..3 {
                world.reconcile();
                let tokens = world.files("demo-admin").tokens();
                assert!(tokens.is_none_or(|tokens| tokens.open == is_open), "seed {seed}, step {step}");
            }
            assert_eq!(world.was_open, is_open, "seed {seed}, step {step}");

            let has_default = world.auth.as_ref().is_none_or(|auth| *auth == Auth::default());
            assert!(!has_default || world.secrets.contains_key("demo-token-app"), "seed {seed}, step {step}");
        }
    }
}

#[test]
fn the_secret_of_a_token_has_urls_with_tls_only_if_that_is_required() {
    let mut world = World::new(Tls::default());
    world.give("demo-token-app", &[("token", "a/b@c")]);
    world.settle();
    let files = world.files("demo-token-app");
    assert_eq!(files.get(CA), world.files("demo-ca").get(CA));
    assert_eq!(
        files.iter().filter(|(key, _)| *key != CA).collect::<Vec<_>>(),
        [
            ("host", "demo.shop.svc"),
            ("port", "8100"),
            ("redis-uri", "redis://default:a%2Fb%40c@demo.shop.svc:6379"),
            ("token", "a/b@c"),
            ("uri", "http://demo.shop.svc:8100"),
        ]
    );

    world.tls.required = true;
    world.settle();
    let files = world.files("demo-token-app");
    assert_eq!(files.get("uri"), Some("https://demo.shop.svc:8100"));
    assert!(files.get("redis-uri").unwrap().starts_with("rediss://"));
}
