# The container image, made from the bundle in dist/:
#
#     make dist && docker build -t headworks .
#
# podman needs `--format docker` to keep the health check.
ARG BASE=docker.io/library/debian:12-slim

FROM ${BASE} AS installation
COPY dist/*.run /bundles/
RUN set -- /bundles/*-"$(uname -m)".run \
    && { [ $# = 1 ] || { echo "dist has bundles of several versions; keep one" >&2; exit 1; }; } \
    && sh "$1" --extras all

FROM ${BASE}
LABEL org.opencontainers.image.title="Headworks" \
      org.opencontainers.image.description="Collects readings from devices, keeps their history, raises alarms and reports totals. Also supervises, schedules and deploys the programs around them."
RUN [ -e /etc/ssl/certs/ca-certificates.crt ] \
    || { apt-get update && apt-get install -y --no-install-recommends ca-certificates && rm -r /var/lib/apt/lists/*; }
COPY --from=installation /opt/headworks /opt/headworks
RUN ln -s /opt/headworks/current/bin/hw /usr/local/bin/hw \
    && useradd --uid 10001 --user-group --home-dir /data headworks \
    && install -d -m 700 -o headworks -g headworks /data \
    && mkdir /etc/headworks \
    && printf 'platform: headworks\n' > /etc/headworks/platform.yaml

USER 10001:10001
ENV HEADWORKS_HOME=/data/home LANG=C.UTF-8
VOLUME /data
WORKDIR /etc/headworks
# Checks that the platform responds. A failing unit, which `hw health` reports, is no reason to replace the container.
HEALTHCHECK --interval=30s --timeout=20s --start-period=5m CMD ["hw", "ps", "-o", "name"]
CMD ["hw", "up", "--foreground", "/etc/headworks"]
