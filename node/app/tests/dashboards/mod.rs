//! The dashboards' own queries, evaluated by a real Prometheus that scrapes members under a known load.
