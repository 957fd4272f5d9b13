//! The faults that running members of a SyncCluster or StorageCluster report about themselves.
