//! The sizes of a server that follow its memory and its volume.

use quartet_crds::{galera_cluster::GaleraClusterSpec, quantity};

const MIB: u128 = 1 << 20;
/// The default of `server.bufferPoolSize` and `server.gcacheSize`.
const DEFAULT_BYTES: u128 = 128 * MIB;
/// The memory that a server needs besides its buffer pool.
const OTHER_MEMORY_BYTES: u128 = 256 * MIB;

/// `auto`: half of the memory. The rest is for connections, write sets and backups.
pub(super) fn buffer_pool_bytes(spec: &GaleraClusterSpec) -> u128 {
    let of_memory = |memory: u128| (memory / 2).min(memory.saturating_sub(OTHER_MEMORY_BYTES)).max(32 * MIB);
    let given = spec.server.buffer_pool_size.bytes();
    given.unwrap_or_else(|| memory_bytes(spec).map_or(DEFAULT_BYTES, of_memory) / MIB * MIB)
}

/// `auto`: 2% of the volume. The server reads the whole file after a crash, so there is a limit.
pub(super) fn gcache_bytes(spec: &GaleraClusterSpec) -> u128 {
    let of_volume = spec.storage.size.bytes().unwrap_or_default() / 50 / MIB * MIB;
    spec.server.gcache_size.bytes().unwrap_or(of_volume.clamp(DEFAULT_BYTES, 4096 * MIB))
}

/// The limit, or else the request.
pub(super) fn memory_bytes(spec: &GaleraClusterSpec) -> Option<u128> {
    let mut given = [&spec.resources.limits, &spec.resources.requests].into_iter().flatten();
    given.find_map(|amounts| quantity::milli(&amounts.memory.as_ref()?.0)).map(|milli| milli / 1000)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn auto_follows_the_memory_and_the_volume() {
        for (resources, volume, wanted) in [
            (json!({}), "512Mi", (128, 128)),
            (json!({"requests": {"memory": "4Gi"}}), "50Gi", (2048, 1024)),
            (json!({"requests": {"memory": "300Mi"}, "limits": {"memory": "384Mi"}}), "1Ti", (128, 4096)),
            (json!({"limits": {"memory": "200Mi"}}), "1Gi", (32, 128)),
        ] {
            let server = json!({"bufferPoolSize": "auto", "gcacheSize": "Auto"});
            let spec = json!({"resources": resources, "storage": {"size": volume}, "server": server});
            let mut spec: GaleraClusterSpec = serde_json::from_value(spec).unwrap();
            assert_eq!((buffer_pool_bytes(&spec) / MIB, gcache_bytes(&spec) / MIB), wanted);

            spec.server = GaleraClusterSpec::default().server;
            assert_eq!((buffer_pool_bytes(&spec), gcache_bytes(&spec)), (DEFAULT_BYTES, DEFAULT_BYTES));
        }
    }
}
