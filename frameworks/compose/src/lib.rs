//! Translates Compose files into the definitions of apps and jobs.
