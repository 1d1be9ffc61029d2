#!/usr/bin/env bash
# Installs pinned wheels into a virtual environment. Nothing is compiled.
#
#   install_pins.sh ENVIRONMENT REQUIREMENTS [PYTHON]
#
# With PYTHON, the environment is made anew first.
set -euo pipefail

environment=$1
requirements=$2
python=${3:-}

fail() {
  echo "$*" >&2
  exit 1
}

echo "setting up $environment from $requirements"

if [ -n "$python" ]; then
  "$python" -c 'import sys; sys.exit(sys.version_info < (3, 11))' ||
    fail "$python is not Python 3.11 or newer; give make another, such as PYTHON=python3.13"
  # Debian and Ubuntu package ensurepip apart from Python.
  "$python" -c 'from ensurepip import version' 2>/dev/null ||
    fail "$python lacks the module ensurepip; on Debian and Ubuntu install it with: apt install ${python##*/}-venv"
  if [ -f "$environment/pyvenv.cfg" ]; then
    "$python" -m venv --clear --without-pip "$environment"
  else
    "$python" -m venv --without-pip "$environment"
  fi
fi

# --no-deps: the file lists every package, and pip 23.2 takes one that is required with extras for unpinned.
install=(install --quiet --disable-pip-version-check --no-compile --only-binary=:all: --no-deps --require-hashes)

install_wheels() {
  local output missing
  if output=$("$environment/bin/python" -m pip "${install[@]}" "$@" 2>&1); then
    return
  fi
  missing=$(sed -n 's/^ERROR: No matching distribution found for //p' <<<"$output")
  # pip ends with the same line if it cannot reach its index, but then it has warned before.
  if [ -z "$missing" ] || grep -qiE '^WARNING: .*(retry|connect|ssl|401)' <<<"$output"; then
    fail "$output"
  fi
  local advice="give make another Python, such as PYTHON=python3.13"
  if [ "$(uname -s)" = Darwin ]; then advice="use macOS 15 or newer, or $advice"; fi
  fail "pip finds no wheel of $missing for $("$environment/bin/python" -V) on $(uname -sm); $advice"
}

has_pip() {
  "$environment/bin/python" -c 'import pip' 2>/dev/null
}

# The pip that comes with an older Python takes more than twice as long as the pinned one.
pinned_pip=$(dirname "$requirements")/pip.txt
if [ -n "$python" ]; then
  # If this Python has a pip of its own, that is seconds quicker than ensurepip.
  "$python" -m pip --python "$environment/bin/python" "${install[@]}" --retries=0 -r "$pinned_pip" >/dev/null 2>&1 || true
fi
if ! has_pip; then
  "$environment/bin/python" -m ensurepip --default-pip >/dev/null
  install_wheels -r "$pinned_pip"
fi
install_wheels -r "$requirements"
