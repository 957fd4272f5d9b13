//! The structure of the dashboards, and their panels on series that only a cluster has.
