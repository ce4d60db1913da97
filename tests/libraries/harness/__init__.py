"""Runs the rows of the contract. It builds on the test hosts in tests/hosts, and on scripts/rig.py."""

import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
sys.path += [str(ROOT / "scripts"), str(ROOT / "tests/hosts")]
