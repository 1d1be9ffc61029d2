# The image of dragoman, for amd64 and arm64. Its programs are dra-driver, the default one,
# dra-operator and dra.
#
#   docker build -t localhost/dragoman:dev .
#
# The packages of requirements/ come from PyPI, or from --build-arg PIP_INDEX_URL=…, and pip checks
# their hashes. For a builder without a network, `make wheels` puts them into requirements/wheels.
#
# Both stages start from the same base. So the virtual environment that the first one makes at
# /opt/dragoman finds its interpreter at the same path in the last one, whether that is
# /usr/local/bin/python3 (Docker's images) or /usr/bin/python3 (a Debian without pip and ensurepip,
# which needs `make wheels PYTHON_VERSION=…`).
ARG BASE_IMAGE=docker.io/library/python:3.13-slim-bookworm

FROM ${BASE_IMAGE} AS build
ARG PIP_INDEX_URL=${PIP_INDEX_URL:-}
ENV PIP_NO_CACHE_DIR=1 PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_ROOT_USER_ACTION=ignore \
    PIP_ONLY_BINARY=:all: PIP_FIND_LINKS=/requirements/wheels
COPY requirements/ /requirements/
# The dependencies come first, so that a change of the source reuses this layer.
# pip runs from its wheel: a file that is hashed here and that the last stage never sees.
RUN set -eu; \
    umask 022; \
    mkdir -p /requirements/wheels; \
    cd /requirements; \
    python3 -m venv --without-pip /opt/dragoman; \
    wheel="wheels/pip-$(sed -n 's/^pip==\([^ ]*\).*/\1/p' pip.txt)-py3-none-any.whl"; \
    [ -f "$wheel" ] || python3 -m pip download --quiet --require-hashes -r pip.txt --dest wheels; \
    echo "$(sed -n 's/.*--hash=sha256:\([0-9a-f]*\).*/\1/p' pip.txt)  $wheel" | sha256sum --check --quiet; \
    cp "$wheel" /pip.whl; \
    pinned() { /opt/dragoman/bin/python3 /pip.whl/pip install --quiet --no-compile --require-hashes "$@"; }; \
    # Local wheels may be missing, outdated or for another architecture: then the index is asked.
    pinned --no-index -r image.txt 2>/dev/null || pinned -r image.txt; \
    pinned --no-index -r build.txt --target /hatchling 2>/dev/null || pinned -r build.txt --target /hatchling; \
    rm -f /opt/dragoman/bin/activate* /opt/dragoman/bin/Activate*; \
    # Compiled now, since a container's root file system is read-only (a start takes 0.4 s instead of
    # 0.8 s), and trusted without a look at the source's time, which tools that build images may change.
    # Left out: thousands of the client's modules that nothing here imports, 60 MB; what is imported
    # of them is the list of models and three of those (by kopf). -f: pip has compiled what it uses.
    /opt/dragoman/bin/python3 -m compileall -qf --invalidation-mode unchecked-hash \
        -x '/kubernetes/(aio/|client/api/|client/models/(?!(__init__|v1_(managed_fields_entry|object_meta|owner_reference))\.py$))' \
        /opt/dragoman/lib
COPY . /source/
RUN set -eu; \
    umask 022; \
    cd /source; \
    # Without the hook that adds the manifests.
    PYTHONPATH=/hatchling python3 -P -m hatchling build --target wheel --no-hooks --directory /dist; \
    /opt/dragoman/bin/python3 /pip.whl/pip install --quiet --no-compile --no-index --no-deps /dist/*.whl; \
    /opt/dragoman/bin/python3 /pip.whl/pip check; \
    # Process 1 of a container has to reap every process that has lost its parent, and the kernel
    # drops a signal to it that it does not handle yet. dumb-init does both right. It stands in the
    # first line of the programs, so it runs however a manifest sets command and args.
    sed -i '1s|^#!|#!/opt/dragoman/bin/dumb-init |' \
        /opt/dragoman/bin/dra-driver /opt/dragoman/bin/dra-operator; \
    /opt/dragoman/bin/python3 -m compileall -qf --invalidation-mode unchecked-hash \
        /opt/dragoman/lib/python3*/site-packages/dra_*

FROM ${BASE_IMAGE}
ENV PATH=/opt/dragoman/bin:/usr/local/bin:/usr/local/sbin:/usr/bin:/usr/sbin:/bin:/sbin \
    # A module in the working directory never shadows one of ours or of Python's own.
    PYTHONSAFEPATH=1 \
    PYTHONUNBUFFERED=1 \
    # SIGTERM goes to the program alone, not to the tools that it runs for a claim.
    DUMB_INIT_SETSID=0 \
    # gRPC's handlers around fork cost time and we never fork.
    GRPC_ENABLE_FORK_SUPPORT=0
COPY --from=build /opt/dragoman /opt/dragoman
# The runs of the programs show that they start here, and compile what they need of a base whose
# standard library comes uncompiled. Programs with set-user-ID are of no use in here, and neither is
# a pip.
RUN set -eu; \
    dra-driver --help >/dev/null; \
    dra-operator --help >/dev/null; \
    rm -rf /usr/local/bin/pip* /usr/local/lib/python3*/site-packages/pip /usr/local/lib/python3*/site-packages/pip-*; \
    find / -xdev -type f -perm /6000 -exec chmod a-s {} +; \
    rm -rf /tmp/* /root/.cache
ENV PYTHONDONTWRITEBYTECODE=1
ARG VERSION=unversioned
LABEL org.opencontainers.image.title="dragoman" \
      org.opencontainers.image.description="Dynamic Resource Allocation for Kubernetes in Python" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="${VERSION}"
# Root, for the driver: the folders of the kubelet and of CDI belong to it. The operator runs as any
# other user. Neither needs a capability; drop them all.
WORKDIR /
ENTRYPOINT ["dra-driver"]
