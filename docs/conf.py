"""Settings of Sphinx for ``make docs``.

The pages are plain Markdown for reading in the repository. The site gets its navigation from the
indexes, and keeps the paths of the repository, so all links stay the same.
"""

import re
import shutil
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
LINK = re.compile(r"(?<!!)\[([^]]+)\]\((?!\w+:|#)([^)#]+)(#[^)]*)?\)")
#: A row of a table or an item of a list that begins with a link to a page.
ENTRY = re.compile(r"^[|*] \[([^]]+)\]\(([^)#]+)\.md\)", re.MULTILINE)

project = html_title = "dragoman"
root_doc = "README"
include_patterns = [
    "*.md",
    "docs/**",
    "examples/README.md",
    "examples/*/README.md",
    "manifests/**",
    "tests/README.md",
    "tests/cluster/*.md",
    "tests/oracle/*.md",
]
exclude_patterns = [".*", "build", "dist"]
extensions = ["myst_parser", "sphinx_copybutton"]
myst_heading_anchors = 4
highlight_language = "none"
smartquotes = False  # it would turn --flag into a dash
copybutton_exclude = ".go, .gp"
html_theme = "furo"
html_copy_source = html_show_copyright = html_use_index = False
html_static_path = ["site.css"]
html_css_files = ["site.css"]


def toctree(caption, text, folder):
    entries = "".join(
        f"{title.replace('`', '')} <{folder}{page}>\n" for title, page in ENTRY.findall(text)
    )
    caption = f":caption: {caption}\n" if caption else ""
    return f"\n```{{toctree}}\n:hidden:\n{caption}\n{entries}```\n"


def adapt(_, name, source):
    def link(match):
        """A link to a folder leads to its README. Other files of the repository are only named."""
        target = (ROOT / name).parent / match[2]
        if (target / "README.md").exists():
            return f"[{match[1]}]({match[2]}/README.md)"
        if not target.exists() or target.suffix == ".md":
            return match[0]
        path = target.resolve().relative_to(ROOT).as_posix()
        if path.endswith(match[1].strip("`")):  # without the link, a part of a path is no help
            return f"`{path}`"
        return match[1]

    text = LINK.sub(link, source[0])
    if name == root_doc:
        for section in (ROOT / "docs" / "README.md").read_text().split("\n## ")[1:]:
            text += toctree(section.partition("\n")[0], section, "docs/")
    elif name in ("docs/reference/README", "docs/adr/README"):
        text += toctree("", text, "")
    elif name.endswith("/README") or not name.startswith("docs/"):
        text = f"---\norphan: true\n---\n{text}"
    source[0] = text


def add_index(app, error):
    if error is None:
        shutil.copy(app.outdir / "README.html", app.outdir / "index.html")


def setup(app):
    app.connect("source-read", adapt)
    app.connect("build-finished", add_index)
