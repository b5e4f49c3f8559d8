# Functions for the build scripts of all peers. They expect "set -eu", and the output directory in $into.

# Create $into, and wait until no other build works in it. The lock ends with the script and its children.
lock_directory() {
    mkdir -p "$into"
    exec 9>>"$into/lock"
    # macOS has no flock command
    "${PYTHON:-python3}" -I -c 'import fcntl; fcntl.flock(9, fcntl.LOCK_EX)'
}

# build_unless_intact FUNCTION INPUTS OUTPUT...: delete the outputs, which are names in $into, and call the function
# to create them. Do nothing if a complete build had the same text as its INPUTS, and no output has changed since.
build_unless_intact() {
    builder=$1 inputs=$2
    shift 2
    if test "$(cat "$into/built-from" 2>/dev/null)" != "$(sum_build "$@")"; then
        (cd "$into" && rm -rf built-from "$@")
        "$builder"
        sum_build "$@" >"$into/built-from"
    fi
}

# Print one checksum of $inputs and of the files of these outputs. Python adds bytecode later, so that is left out.
sum_build() {
    (
        printf '%s\n' "$into" "$inputs"
        # -L includes the base interpreter of a virtual environment
        cd "$into" && find -L "$@" -type f ! -name '*.pyc' -exec cksum {} + 2>/dev/null | LC_ALL=C sort
    ) | cksum
}

# Provide $into/venv: an environment of $python with the packages of $here/requirements.txt.
provide_environment() {
    build_unless_intact create_environment "$(cksum <"$here/requirements.txt")" venv
}

create_environment() {
    "$python" -m venv "$into/venv" >&2
    # Only the download reads the user's pip configuration. It may name a mirror, but also a target outside $into.
    nice "$into/venv/bin/python" -I -m pip --disable-pip-version-check wheel --quiet --require-hashes \
        --wheel-dir "$into/venv/wheels" -r "$here/requirements.txt" >&2
    PIP_CONFIG_FILE=/dev/null nice "$into/venv/bin/python" -I -m pip --isolated --disable-pip-version-check install \
        --quiet --require-virtualenv --no-index --no-deps "$into"/venv/wheels/*.whl >&2
    rm -r "$into/venv/wheels"
}

# copy_modules BENCH MODULE...: provide these modules of the folder BENCH, rapid/_tools/bench, in $into/source.
# The whole package needs libraries that a peer's environment lacks.
copy_modules() {
    from=$1 bench=$into/source/rapid/_tools/bench
    shift
    for module; do
        mkdir -p "$bench/${module%/*}"
        cp -p "$from/$module" "$bench/$module.new"
        mv "$bench/$module.new" "$bench/$module"
    done
    : >"$into/source/rapid/__init__.py"
}

# write_launcher NAME COMMAND: write the script $into/NAME, which runs the command with its own arguments.
write_launcher() {
    printf '#!/bin/sh\n%s "$@"\n' "$2" >"$into/$1.new"
    chmod +x "$into/$1.new"
    mv "$into/$1.new" "$into/$1" # another benchmark may run it at this moment
}
