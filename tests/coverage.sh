#!/usr/bin/env bash
# `make coverage`: runs suites in a temporary installation that records the lines which each Python
# process and each C library executes. The arguments go to tests/suites.py.
set -euo pipefail
cd "$(dirname "$0")/.."
output=$PWD/build/coverage
# These suites run another installation of Boreal, in containers or from a wheel.
default_suites=unit,smoke,integration,e2e,differential,kubernetes

# Outside the checkout, because the engines' account has to write the C's counters.
scratch=$(mktemp -d /var/tmp/boreal-coverage-XXXXXX)
trap 'rm -rf "$scratch"' EXIT
chmod 755 "$scratch"
bin=$scratch/venv/bin
CFLAGS=--coverage SKBUILD_BUILD_DIR=$scratch/c make --silent setup VENV="$scratch/venv" PYTHON="$PYTHON"
find "$scratch/c" -name '*.gcno' | while read -r notes; do
  install --mode=666 /dev/null "${notes%.gcno}.gcda"
done

rm -rf "$output"
mkdir -p "$output/html/c" "$scratch/python"
status=0
COVERAGE_PROCESS_START=$PWD/pyproject.toml COVERAGE_FILE=$scratch/python/data \
  COVERAGE_ROOT=$PWD GCOV_ERROR_FILE=/dev/null \
  "$bin/python" -m tests.suites --suites="${SUITES:-$default_suites}" "$@" || status=$?

echo "combining the processes' data ..."
export COVERAGE_FILE=$output/python.sqlite
"$bin/coverage" combine --quiet "$scratch"/python/data*
"$bin/coverage" json --quiet -o "$output/python.json"
"$bin/coverage" html --quiet --directory="$output/html/python"
find "$scratch/c" -name '*.gcda' -empty -delete
"$bin/gcovr" --gcov-ignore-errors=source_not_found --merge-mode-functions=separate \
  --json-summary="$output/c.json" --html-details="$output/html/c/index.html" \
  --gcov-object-directory="$scratch/c" "$scratch"/c/CMakeFiles/*.dir
"$bin/python" -m tests.coverage_summary "$output/python.json" "$output/c.json"
echo "the lines are in build/coverage/html/python/index.html and build/coverage/html/c/index.html"
exit "$status"
