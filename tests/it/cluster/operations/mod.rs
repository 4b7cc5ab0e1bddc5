//! Recovery, health and `safe-to-stop` report the true state of the cluster.

mod mismatches;
mod redundancy;
mod rolling_restart;
mod safe_to_stop;
