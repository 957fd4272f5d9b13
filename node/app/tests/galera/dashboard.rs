//! The dashboard of a GaleraCluster under a known load.
