"""The entry point of torchrun. PyTorch loads it for every backend, so it stands outside the package."""


def get_creator() -> object:
    """Return the function that creates a handler."""
    return _create_handler


def _create_handler(parameters: object) -> object:
    from rapid._features.torchrun.handler import Handler

    return Handler(parameters)
