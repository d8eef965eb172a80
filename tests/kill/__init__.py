"""Kills: a driver is SIGKILLed at named and at random moments, and what it left is checked before
each restart."""

import os

from windowed_base.rows import spill

# A tiny budget sends every window's rows through temporary files, and cuts them into pieces.
spill.MEMORY_BYTES = int(os.environ.get("KILL_BUDGET_BYTES", spill.MEMORY_BYTES))
