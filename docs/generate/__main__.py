"""Write the pages of docs/reference."""

from docs.generate.pages import PAGES, REFERENCE, render

for name in PAGES:
    (REFERENCE / name).parent.mkdir(exist_ok=True)
    (REFERENCE / name).write_text(render(name), encoding="utf-8")
