# gauntlet in a container, for pipelines: docs/ci.md. `docker build -f Containerfile -t gauntlet .`
FROM docker.io/library/rust:1.100-slim-trixie AS build
RUN apt-get update && apt-get install -y --no-install-recommends gcc libc6-dev binutils python3-venv
COPY . /source
RUN /source/.ci/package /opt/gauntlet

FROM docker.io/library/debian:trixie-slim
# ip sets up network namespaces. Go builds etcd when a release archive is unreachable, and `+race` needs a C compiler.
# A checkout of etcd is built with make and git.
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates gcc git golang-go iproute2 libc6-dev make \
    && rm -rf /var/lib/apt/lists/*
COPY --from=build /opt/gauntlet /usr/local
ENTRYPOINT ["gauntlet"]
