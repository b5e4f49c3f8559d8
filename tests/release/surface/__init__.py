"""The public surface of the library, as lines of text that can be recorded and compared.

Each observer describes the ``rapid`` that is imported. To record what a release adds, unpack it and run

    cd RELEASE && PYTHONPATH=. python -P CHECKOUT/tests/release/surface/record.py OUTPUT.json
"""
