#!/bin/sh
# uv-install.sh BIN ARGUMENT...: installs pinned versions into the virtual environment of BIN.
# uv is several times as fast as pip. It gets pip's index and the system's certificates.
bin=$1
shift
index=${PIP_INDEX_URL:-$("$bin/pip" config get global.index-url 2>/dev/null)}
[ -z "$index" ] || export UV_DEFAULT_INDEX="${UV_DEFAULT_INDEX:-$index}"
exec "$bin/uv" --quiet --system-certs pip install --python "$bin/python" --constraint constraints.txt "$@"
