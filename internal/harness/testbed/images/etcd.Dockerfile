# Contains only the static etcd binary, which imagebuild.go puts into the build context.
FROM scratch
COPY etcd /usr/local/bin/etcd
CMD ["/usr/local/bin/etcd"]
