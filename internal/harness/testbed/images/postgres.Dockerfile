# PostgreSQL from the distribution's package. Like the official image, this one has the server
# and its tools in PATH, and a user postgres who owns /var/lib/postgresql. It has no database yet.
ARG BASE
FROM ${BASE}
ARG VERSION
RUN mkdir -p /etc/postgresql-common/createcluster.d \
 && echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.d/distlock.conf \
 && apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends postgresql-${VERSION} \
 && rm -rf /var/lib/apt/lists/*
ENV PATH=$PATH:/usr/lib/postgresql/${VERSION}/bin
CMD ["postgres"]
