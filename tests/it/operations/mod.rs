//! Recovery, health and `safe-to-stop` report the true state of the cluster.
