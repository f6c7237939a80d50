# Redis from the distribution's package. Like the official image, this one has redis-server in
# PATH and does not run it as root.
ARG BASE
FROM ${BASE}
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends redis-server \
 && rm -rf /var/lib/apt/lists/* && install -d -o redis /data
USER redis
WORKDIR /data
CMD ["redis-server"]
