//! Random faults during the long transfers of all four kinds.
