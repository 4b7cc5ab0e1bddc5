"""The clusters, clients and comparisons that the migration, pipeline, HTTP and endurance suites share."""

import sys
from pathlib import Path

# The modules of this package import benches/launcher.py.
sys.path.append(str(Path(__file__).resolve().parents[3] / "benches"))
