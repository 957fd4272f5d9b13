//! Command lines.

use std::any::TypeId;
use std::net::{Ipv4Addr, SocketAddr};

use clap::builder::BoolishValueParser;
use clap::{Arg, ArgAction, Command, Parser};

/// Parses the arguments and the environment of this process with [`lenient`]. Exits if they are invalid.
pub fn parse<P: Parser>() -> P {
    let mut command = lenient(P::command());
    P::from_arg_matches(&command.get_matches_mut()).unwrap_or_else(|error| error.format(&mut command).exit())
}

/// Makes every option of every subcommand read choices in any case, booleans such as `Yes` and `0`, and addresses as
/// [`listen_address`] does.
pub fn lenient(command: Command) -> Command {
    let option = |option: Arg| {
        let (kind, action) = (option.get_value_parser().type_id(), option.get_action().clone());
        if kind == TypeId::of::<SocketAddr>() {
            option.value_parser(listen_address)
        } else if kind == TypeId::of::<bool>() {
            option.value_parser(BoolishValueParser::new())
        } else {
            option.ignore_case(matches!(action, ArgAction::Set | ArgAction::Append))
        }
    };
    command.mut_args(option).mut_subcommands(lenient)
}

/// `127.0.0.1:8080`, `[::1]:8080` or `localhost:8080`. `:8080` means all interfaces.
pub fn listen_address(text: &str) -> Result<SocketAddr, String> {
    let text = text.trim();
    let named = || {
        let (host, port) = text.rsplit_once(':')?;
        let hosts = [("", Ipv4Addr::UNSPECIFIED), ("localhost", Ipv4Addr::LOCALHOST)];
        let (_, ip) = hosts.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(host))?;
        Some(SocketAddr::from((ip, port.parse().ok()?)))
    };
    let address = text.parse().ok().or_else(named);
    address.ok_or_else(|| format!("{text:?} is not an address like 127.0.0.1:8080, localhost:8080 or :8080"))
}
