//! Recovery, health and `safe-to-stop` report the true state of the cluster.

mod redundancy;
mod safe_to_stop;
