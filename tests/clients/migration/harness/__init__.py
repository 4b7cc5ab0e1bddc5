"""The clusters, clients and comparisons that the migration suites share."""
