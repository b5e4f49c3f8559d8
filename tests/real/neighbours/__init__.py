"""Members beside real tracing libraries, profilers and debuggers: `make neighbours`."""
