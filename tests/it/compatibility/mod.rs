//! Programs and data of earlier releases keep working.
