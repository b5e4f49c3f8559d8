"""Write what the imported ``rapid`` adds to the surface of the earlier releases into the named JSON file."""

import json
import sys
from pathlib import Path

if __name__ == "__main__":
    import rapid

    # after the release is imported: only the observers come from this checkout
    sys.path.insert(0, str(Path(__file__).parents[3]))
    from tests.release.records import find_additions, read_surfaces
    from tests.release.surface import declared, python, running

    print("recording", Path(rapid.__file__).parent)
    found = {
        "python": python.names(),
        **{kind: observe() for kind, observe in declared.KINDS.items()},
        **{kind: observe() for kind, observe in running.KINDS.items()},
        "signatures": python.signatures(),
    }
    earlier = [surface for release, surface in read_surfaces().items() if release != rapid.__version__]
    Path(sys.argv[1]).write_text(json.dumps(find_additions(found, earlier), indent=0) + "\n")
