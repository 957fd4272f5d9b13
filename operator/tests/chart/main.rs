//! Compares the chart, as helm renders it, with the operator's code.

// With cfg(test), clippy treats the helpers as test code.
#[cfg(test)]
mod console;
#[cfg(test)]
mod crds;
#[cfg(test)]
mod dashboards;
#[cfg(test)]
mod galera_network;
#[cfg(test)]
mod helm;
#[cfg(test)]
mod monitoring;
#[cfg(test)]
mod network_plugins;
#[cfg(test)]
mod network_policy;
#[cfg(test)]
mod platform_tools;
#[cfg(test)]
mod reachability;
#[cfg(test)]
mod release;
#[cfg(test)]
mod rendering;
