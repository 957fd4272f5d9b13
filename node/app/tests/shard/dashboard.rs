//! The dashboard of a ShardedDatabase under a known load.
