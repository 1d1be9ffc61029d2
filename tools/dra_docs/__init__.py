"""Generates parts of the documentation from the product, and checks the rest against it."""

from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[2]
