//! The supported commands, and how they are split by key.

use bytes::Bytes;

use crate::Reply;
use crate::watch::{STAMP, UNCHANGED};

#[derive(Debug)]
pub struct Command {
    pub name: &'static str,
    /// Number of arguments with the name. Negative: at least so many.
    arity: i8,
    pub kind: Kind,
    pub writes: bool,
    /// Clusters with several partitions refuse it. It also needs the level of lists.
    pub needs_one_partition: bool,
    /// It may add to a value, so it would count twice if a client repeated it.
    pub may_count: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It needs no other member.
    Connection,
    /// The first argument is its key.
    Key,
    /// The same as this command for each key.
    Keys(&'static str, Combine),
    Script,
    Database,
    /// Made of [several steps](crate::multi_key) that depend on each other.
    MultiKey,
    /// It goes to the subscribers on all members.
    Channels,
    /// It changes the subscriptions of the connection.
    Subscription,
    /// `WATCH`, which reads the stamps of its keys for the connection.
    Watch,
}

/// How the replies of a command's steps become its reply. An error of one step is an error of the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Combine {
    First,
    Array,
    Sum,
}

/// A command with one key, which is the first argument after the name. For a script: `eval KEY SOURCE ARGUMENT…`, and
/// its further keys stand before the arguments.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Step {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub arguments: Vec<Bytes>,
}

const fn reads(name: &'static str, arity: i8, kind: Kind) -> Command {
    Command { name, arity, kind, writes: false, needs_one_partition: false, may_count: false }
}

const fn writes(name: &'static str, arity: i8, kind: Kind) -> Command {
    Command { writes: true, ..reads(name, arity, kind) }
}

const fn counts(name: &'static str, arity: i8, kind: Kind) -> Command {
    Command { may_count: true, ..writes(name, arity, kind) }
}

const fn one_partition(mut command: Command) -> Command {
    command.needs_one_partition = true;
    command
}

pub static COMMANDS: &[Command] = &[
    reads("get", 2, Kind::Key),
    writes("set", -3, Kind::Key),
    reads("mget", -2, Kind::Keys("get", Combine::Array)),
    writes("mset", -3, Kind::Keys("set", Combine::First)),
    writes("del", -2, Kind::Keys("del", Combine::Sum)),
    writes("unlink", -2, Kind::Keys("del", Combine::Sum)),
    reads("exists", -2, Kind::Keys("exists", Combine::Sum)),
    writes("setex", 4, Kind::Key),
    writes("setnx", 3, Kind::Key),
    writes("getdel", 2, Kind::Key),
    writes("getex", -2, Kind::Key),
    writes("expire", -3, Kind::Key),
    writes("pexpire", -3, Kind::Key),
    reads("ttl", 2, Kind::Key),
    reads("pttl", 2, Kind::Key),
    writes("persist", 2, Kind::Key),
    counts("incr", 2, Kind::Key),
    counts("decr", 2, Kind::Key),
    counts("incrby", 3, Kind::Key),
    counts("decrby", 3, Kind::Key),
    counts("append", 3, Kind::Key),
    reads("strlen", 2, Kind::Key),
    reads("type", 2, Kind::Key),
    writes("psetex", 4, Kind::Key),
    writes("getset", 3, Kind::Key),
    writes("setrange", 4, Kind::Key),
    counts("incrbyfloat", 3, Kind::Key),
    writes("expireat", -3, Kind::Key),
    writes("pexpireat", -3, Kind::Key),
    writes("hset", -4, Kind::Key),
    writes("hmset", -4, Kind::Key),
    writes("hsetnx", 4, Kind::Key),
    writes("hdel", -3, Kind::Key),
    counts("hincrby", 4, Kind::Key),
    counts("hincrbyfloat", 4, Kind::Key),
    reads("getrange", 4, Kind::Key),
    reads("substr", 4, Kind::Key),
    reads("expiretime", 2, Kind::Key),
    reads("pexpiretime", 2, Kind::Key),
    reads("hget", 3, Kind::Key),
    reads("hmget", -3, Kind::Key),
    reads("hgetall", 2, Kind::Key),
    reads("hkeys", 2, Kind::Key),
    reads("hvals", 2, Kind::Key),
    reads("hlen", 2, Kind::Key),
    reads("hexists", 3, Kind::Key),
    reads("hstrlen", 3, Kind::Key),
    reads("hscan", -3, Kind::Key),
    reads("hrandfield", -2, Kind::Key),
    writes("sadd", -3, Kind::Key),
    writes("srem", -3, Kind::Key),
    writes("spop", -2, Kind::Key),
    reads("scard", 2, Kind::Key),
    reads("sismember", 3, Kind::Key),
    reads("smismember", -3, Kind::Key),
    reads("smembers", 2, Kind::Key),
    reads("srandmember", -2, Kind::Key),
    reads("sscan", -3, Kind::Key),
    writes("zadd", -4, Kind::Key),
    counts("zincrby", 4, Kind::Key),
    writes("zrem", -3, Kind::Key),
    writes("zpopmin", -2, Kind::Key),
    writes("zpopmax", -2, Kind::Key),
    writes("zremrangebyrank", 4, Kind::Key),
    writes("zremrangebyscore", 4, Kind::Key),
    writes("zremrangebylex", 4, Kind::Key),
    reads("zcard", 2, Kind::Key),
    reads("zscore", 3, Kind::Key),
    reads("zmscore", -3, Kind::Key),
    reads("zrank", 3, Kind::Key),
    reads("zrevrank", 3, Kind::Key),
    reads("zcount", 4, Kind::Key),
    reads("zlexcount", 4, Kind::Key),
    reads("zrange", -4, Kind::Key),
    reads("zrevrange", -4, Kind::Key),
    reads("zrangebyscore", -4, Kind::Key),
    reads("zrevrangebyscore", -4, Kind::Key),
    reads("zrangebylex", -4, Kind::Key),
    reads("zrevrangebylex", -4, Kind::Key),
    reads("zrandmember", -2, Kind::Key),
    reads("zscan", -3, Kind::Key),
    reads("touch", -2, Kind::Keys("exists", Combine::Sum)),
    writes("rename", 3, Kind::MultiKey),
    writes("renamenx", 3, Kind::MultiKey),
    writes("msetnx", -3, Kind::MultiKey),
    one_partition(writes("lpush", -3, Kind::Key)),
    one_partition(writes("rpush", -3, Kind::Key)),
    one_partition(writes("lpushx", -3, Kind::Key)),
    one_partition(writes("rpushx", -3, Kind::Key)),
    one_partition(writes("lpop", -2, Kind::Key)),
    one_partition(writes("rpop", -2, Kind::Key)),
    one_partition(writes("lset", 4, Kind::Key)),
    one_partition(writes("ltrim", 4, Kind::Key)),
    one_partition(writes("lrem", 4, Kind::Key)),
    one_partition(reads("llen", 2, Kind::Key)),
    one_partition(reads("lindex", 3, Kind::Key)),
    one_partition(reads("lrange", 4, Kind::Key)),
    one_partition(reads("lpos", -3, Kind::Key)),
    one_partition(writes("blpop", -3, Kind::MultiKey)),
    one_partition(writes("brpop", -3, Kind::MultiKey)),
    one_partition(writes("lmove", 5, Kind::MultiKey)),
    one_partition(writes("blmove", 6, Kind::MultiKey)),
    one_partition(writes("rpoplpush", 3, Kind::MultiKey)),
    one_partition(writes("brpoplpush", 4, Kind::MultiKey)),
    one_partition(writes("lmpop", -4, Kind::MultiKey)),
    one_partition(writes("blmpop", -5, Kind::MultiKey)),
    one_partition(counts("bitfield", -2, Kind::Key)),
    one_partition(reads("bitfield_ro", -2, Kind::Key)),
    one_partition(reads("watch", -2, Kind::Watch)),
    one_partition(reads("unwatch", 1, Kind::Connection)),
    writes("publish", 3, Kind::Channels),
    reads("pubsub", -2, Kind::Channels),
    reads("subscribe", -2, Kind::Subscription),
    reads("psubscribe", -2, Kind::Subscription),
    reads("unsubscribe", -1, Kind::Subscription),
    reads("punsubscribe", -1, Kind::Subscription),
    counts("eval", -3, Kind::Script),
    counts("evalsha", -3, Kind::Script),
    writes("script", -2, Kind::Database),
    reads("scan", -2, Kind::Database),
    writes("flushdb", -1, Kind::Database),
    writes("flushall", -1, Kind::Database),
    reads("keys", 2, Kind::Database),
    reads("dbsize", 1, Kind::Database),
    reads("time", 1, Kind::Connection),
    reads("ping", -1, Kind::Connection),
    reads("echo", 2, Kind::Connection),
    reads("quit", -1, Kind::Connection),
    reads("hello", -1, Kind::Connection),
    reads("auth", -2, Kind::Connection),
    reads("select", 2, Kind::Connection),
    reads("client", -2, Kind::Connection),
    reads("command", -1, Kind::Connection),
    reads("info", -1, Kind::Connection),
    reads("multi", 1, Kind::Connection),
    reads("exec", 1, Kind::Connection),
    reads("discard", 1, Kind::Connection),
];

impl Command {
    pub fn named(name: &[u8]) -> Option<&'static Self> {
        COMMANDS.iter().find(|command| name.eq_ignore_ascii_case(command.name.as_bytes()))
    }

    /// Checks the number of arguments, too.
    pub fn of(arguments: &[Bytes]) -> Result<&'static Self, Reply> {
        let (name, rest) = arguments.split_first().ok_or_else(Reply::syntax_error)?;
        let Some(command) = Self::named(name) else {
            let rest: Vec<_> = rest.iter().take(8).map(|it| format!("'{}' ", shown(it))).collect();
            let (name, rest) = (shown(name), rest.concat());
            return Err(Reply::error(format!("unknown command '{name}', with args beginning with: {rest}")));
        };
        let needed = usize::from(command.arity.unsigned_abs());
        if arguments.len() == needed || (command.arity < 0 && arguments.len() > needed) {
            Ok(command)
        } else {
            Err(wrong_count(command.name))
        }
    }

    /// Splits a command of [`Kind::Key`] or [`Kind::Keys`] into one step for each key.
    pub fn split(&self, arguments: Vec<Bytes>) -> Result<(Vec<Step>, Combine), Reply> {
        let Kind::Keys(name, combine) = self.kind else {
            return Ok((vec![Step { arguments }], Combine::First));
        };
        let each = arguments[1..].chunks_exact(self.stride());
        if !each.remainder().is_empty() {
            return Err(wrong_count(self.name));
        }
        let step = |rest: &[Bytes]| Step { arguments: [&[Bytes::from(name)], rest].concat() };
        Ok((each.map(step).collect(), combine))
    }

    /// Its part of the reply to `COMMAND`.
    pub fn describe(&self) -> Reply {
        let (last, stride) = match (self.kind, self.name) {
            (Kind::Key, _) => (1, 1),
            (_, "lmove" | "blmove" | "rpoplpush" | "brpoplpush") => (2, 1),
            (_, "blpop" | "brpop") => (-2, 1),
            (_, "lmpop" | "blmpop") => (0, 0),
            (Kind::Keys(..) | Kind::MultiKey | Kind::Watch, _) => (-1, self.stride()),
            _ => (0, 0),
        };
        let flag = Reply::Status(if self.writes { "write" } else { "readonly" }.into());
        let (name, arity) = (Reply::bulk(self.name), Reply::Integer(self.arity.into()));
        let keys = [Reply::count(stride.min(1)), Reply::Integer(last), Reply::count(stride)];
        // ACL categories, tips, key specifications and subcommands.
        let lists = [(); 4].map(|()| Reply::array([]));
        Reply::array([name, arity, Reply::array([flag])].into_iter().chain(keys).chain(lists))
    }

    pub fn is_for_lists(&self) -> bool {
        self.needs_one_partition
            && (self.kind == Kind::MultiKey || crate::list::COMMANDS.contains(&self.name))
    }

    /// Arguments for each key.
    fn stride(&self) -> usize {
        if self.name.starts_with("mset") { 2 } else { 1 }
    }
}

impl Combine {
    pub fn apply(self, mut replies: Vec<Reply>) -> Reply {
        if self == Self::Array {
            let wrong_type = Reply::wrong_type();
            replies.iter_mut().filter(|reply| **reply == wrong_type).for_each(|reply| *reply = Reply::NIL);
        }
        if let Some(error) = replies.iter().find(|reply| matches!(reply, Reply::Error(_))) {
            return error.clone();
        }
        match self {
            Self::First => replies.into_iter().next().unwrap_or_else(Reply::unknown),
            Self::Array => Reply::array(replies),
            Self::Sum => Reply::count(replies.iter().filter(|reply| **reply == Reply::Integer(1)).count()),
        }
    }
}

impl Step {
    pub fn key(&self) -> &[u8] {
        self.arguments.get(1).map_or_default(|key| &**key)
    }

    pub fn is(&self, command: &str) -> bool {
        self.arguments.first().is_some_and(|name| name.eq_ignore_ascii_case(command.as_bytes()))
    }

    /// None for the steps that clients cannot send.
    pub fn command(&self) -> Option<&'static Command> {
        Command::named(self.arguments.first()?)
    }

    /// Whether it is a command for hashes, sets, sorted sets or lists.
    pub fn is_for_collection(&self) -> bool {
        self.command().is_some_and(|command| {
            command.name.starts_with(['h', 'z'])
                || crate::set::COMMANDS.contains(&command.name)
                || command.is_for_lists()
        })
    }

    /// Whether it touches only a few pairs, however large the collection is.
    pub fn touches_few(&self) -> bool {
        const ARGUMENTS_MAX: usize = 64;
        const FOR_MANY: [&str; 12] = [
            "range", "scan", "rand", "pop", "hgetall", "hkeys", "hvals", "smembers", "rename", "ltrim",
            "lrem", "lpos",
        ];
        let touches_few = match self.command().map(|command| command.name) {
            None => self.is(STAMP) || self.is(UNCHANGED),
            Some("lpop" | "rpop") => self.arguments.len() == 2,
            Some("blpop" | "brpop" | "rpoplpush" | "brpoplpush") => true,
            Some(name) => !FOR_MANY.iter().any(|part| name.contains(part)),
        };
        touches_few && self.arguments.len() <= ARGUMENTS_MAX
    }

    pub fn is_script(&self) -> bool {
        self.arguments.first().is_some_and(|name| name == "eval")
    }
}

pub fn wrong_count(name: &str) -> Reply {
    Reply::error(format!("wrong number of arguments for '{name}' command"))
}

/// The beginning of an argument, for an error or for comparing it with the names of options.
pub fn shown(argument: &[u8]) -> String {
    String::from_utf8_lossy(&argument[..argument.len().min(128)]).into_owned()
}

pub fn lowercase(argument: &[u8]) -> String {
    shown(argument).to_ascii_lowercase()
}
