# ZooKeeper from the distribution's package libzookeeper-java. The package zookeeper would
# also install Java's desktop libraries. Like the official image, this one reads
# /conf/zoo.cfg, passes JVMFLAGS to java, and does not run it as root.
ARG BASE
FROM ${BASE}
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends libzookeeper-java default-jre-headless \
 && rm -rf /var/lib/apt/lists/* && install -d -o nobody /data /conf
USER nobody
WORKDIR /data
CMD ["/bin/sh", "-c", "exec java $JVMFLAGS -Dorg.slf4j.simpleLogger.defaultLogLevel=warn -cp /usr/share/java/zookeeper.jar:/usr/share/java/slf4j-simple.jar org.apache.zookeeper.server.quorum.QuorumPeerMain /conf/zoo.cfg"]
