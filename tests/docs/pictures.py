"""Make the two pictures of the README: `make pictures`.

The chart shows the first table of docs/reference/performance.md. The status page is a real job's.
"""

import random
import tempfile
from contextlib import chdir
from html import escape
from pathlib import Path
from typing import NamedTuple

from tests.browser import open_tab
from tests.docs.blocks import DOCS
from windowed.commands.app import main

CHART = DOCS / "pictures/speed.svg"
STATUS = DOCS / "pictures/status.png"
# In pixels.
WIDTH = 900
TOP = 72
ROW_HEIGHT = 42
BARS_LEFT = 420
LONGEST_BAR = 410


class Race(NamedTuple):
    work: str
    rival: str
    ratio: float


def read_races():
    page = (DOCS / "reference/performance.md").read_text()
    table = next(block for block in page.split("\n\n") if block.startswith("|"))
    rows = [line.replace("`", "").strip("| ").split(" | ") for line in table.splitlines()[2:]]
    return [Race(row[0], row[1], float(row[-1].strip("*"))) for row in rows]


def draw_chart(races):
    """Return an SVG with a bar for each race, and a line at the rival's time."""
    scale = LONGEST_BAR / max(1, *(race.ratio for race in races))
    rival_x = round(BARS_LEFT + scale)
    height = TOP + ROW_HEIGHT * len(races) + 8
    bars = "".join(_draw_bar(race, TOP + row * ROW_HEIGHT, scale) for row, race in enumerate(races))
    title = "The kit's time divided by its rival's time. Shorter is faster."
    return f"""\
<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}"
  viewBox="0 0 {WIDTH} {height}" font-family="Helvetica, Arial, sans-serif" font-size="13"
  fill="#1f2328">
  <title>{title}</title>
  <rect width="{WIDTH}" height="{height}" rx="8" fill="#fff"/>
  <text x="16" y="30" font-size="16" font-weight="bold">{title}</text>
  <text x="{rival_x}" y="{TOP - 16}" text-anchor="middle" fill="#57606a">as fast as the rival</text>
  <path d="M{rival_x} {TOP - 8}V{height - 12}" stroke="#8c959f" stroke-dasharray="4 3"/>
{bars}</svg>
"""


def _draw_bar(race, top, scale):
    length = round(race.ratio * scale)
    colour = "#0969da" if race.ratio <= 1 else "#bc4c00"
    return f"""\
  <g transform="translate(0 {top})">
    <text x="16" y="12">{escape(race.work)}</text>
    <text x="16" y="28" font-size="12" fill="#57606a">Rival: {escape(race.rival)}</text>
    <rect x="{BARS_LEFT}" y="4" width="{length}" height="22" rx="3" fill="{colour}"/>
    <text x="{BARS_LEFT + length + 8}" y="20" font-weight="bold">{race.ratio:.2f}</text>
  </g>
"""


def photograph_status_page():
    """Load 24 files of orders one by one in the current folder, and return the page as a PNG."""
    Path("landing").mkdir()
    draw = random.Random(1)
    for hour in range(24):
        count = draw.randint(20_000, 60_000)
        rows = "".join(f"{hour * 100_000 + row},{draw.randint(1, 99)}.50\n" for row in range(count))
        Path(f"landing/{hour:02}.csv").write_text(f"id,amount\n{rows}")
        assert main(["copy", "landing/", "duckdb:///shop.duckdb", "--table", "orders"]) == 0
    assert main(["show", "copy-orders", "--html", "status.html"]) == 0
    with open_tab(Path("browser").absolute()) as tab:
        tab.resize(1100, 616)
        tab.visit(Path("status.html").absolute().as_uri())
        tab.wait_for("Last run succeeded")
        tab.evaluate("document.documentElement.style.overflow = 'hidden'")
        return tab.screenshot()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder, chdir(folder):
        STATUS.write_bytes(photograph_status_page())
    CHART.write_text(draw_chart(read_races()))
