# A controller that takes the variables of apache/kafka, cp-kafka and bitnami/kafka. Without them it listens on port
# 9093 and keeps its data in /data. Metrics are at port 9404. PYKRAFT_CONTROL=0.0.0.0:8080 starts the control
# interface, with the token in PYKRAFT_CONTROL_TOKEN.
#   docker build --file Containerfile --tag pykraft .
#   docker run --publish 9093:9093 --volume pykraft:/data --env KAFKA_ADVERTISED_LISTENERS=CONTROLLER://localhost:9093 pykraft
FROM python:3.15-slim AS build
COPY . /source
RUN pip install --no-cache-dir --prefix=/installed --constraint /source/tools/installation/constraints.txt "/source[tls,metrics]"

FROM python:3.15-slim
COPY --from=build /installed /usr/local
# A new volume takes owner and mode from its mount point. Mode 1777 lets a service with `user:` write there too.
RUN useradd --uid 10001 pykraft && install --directory --owner pykraft --mode 1777 \
    /data /var/lib/kafka /var/lib/kafka/data /bitnami /bitnami/kafka /bitnami/kafka/data \
    /tmp/kafka-logs /tmp/kraft-combined-logs /tmp/kraft-controller-logs
ENV PYKRAFT_CONTAINER_ROOT=/
USER 10001
VOLUME /data
EXPOSE 8080 9093 9404
# Docker and Podman pass http_proxy on to a container, and a proxy cannot reach the container's loopback address.
HEALTHCHECK --start-period=10s CMD ["python", "-c", "import urllib.request as r; r.build_opener(r.ProxyHandler({})).open('http://127.0.0.1:9404/readyz')"]
ENTRYPOINT ["pykraft", "controller", "--env"]
