//! `cache.durableKeys` and `cache.evictableKeys`.

use crate::key;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    Durable,
    Evictable,
}

/// Patterns as for `KEYS`. They apply to all databases.
#[derive(Clone, Debug, Default)]
pub struct DeclaredKeys {
    durable: Vec<String>,
    evictable: Vec<String>,
}

impl DeclaredKeys {
    pub fn new(durable: Vec<String>, evictable: Vec<String>) -> Self {
        Self { durable, evictable }
    }

    pub fn is_empty(&self) -> bool {
        self.durable.is_empty() && self.evictable.is_empty()
    }

    /// The `maxmemory_policy` of Redis that comes closest. `keeps_keys_without_ttl`: the rule for one partition applies.
    pub fn eviction_policy(&self, keeps_keys_without_ttl: bool) -> &'static str {
        if self.durable.iter().any(|pattern| pattern == "*") {
            "noeviction"
        } else if keeps_keys_without_ttl && self.evictable.is_empty() {
            "volatile-lru"
        } else {
            "allkeys-lru"
        }
    }

    /// None if no pattern matches the key with this [name](key::name).
    pub fn durability(&self, name: &str) -> Option<Durability> {
        if self.is_empty() || key::is_in(key::SCRIPTS, name) {
            return None;
        }
        let key = key::key(name)?;
        let is_in = |patterns: &[String]| patterns.iter().any(|it| key::matches(it.as_bytes(), &key));
        if is_in(&self.durable) {
            Some(Durability::Durable)
        } else {
            is_in(&self.evictable).then_some(Durability::Evictable)
        }
    }
}
