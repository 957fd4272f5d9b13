//! Faults during a full copy.
