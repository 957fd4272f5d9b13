//! Random faults while an instance copies its primary, or rewinds to it.
