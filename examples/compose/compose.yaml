# A page that counts its visits. The count is in a second service, which keeps it in a volume.
name: visits

services:
  web:
    image: busybox:1.36
    command: httpd -f -p 80 -h /www
    configs:
      - source: page
        target: /www/cgi-bin/index.cgi
        mode: 0555
    ports:
      - "8080:80"
    depends_on:
      counter:
        condition: service_healthy
    init: true

  counter:
    image: busybox:1.36
    command: nc -ll -p 7000 -e sh -c 'echo >> /data/visits; wc -l < /data/visits'
    volumes:
      - data:/data
    healthcheck:
      test: netstat -ltn | grep -q :7000
      interval: 1s
    init: true

configs:
  page:
    content: |
      #!/bin/sh
      printf 'Content-Type: text/plain\n\nVisit %s\n' "$$(nc counter 7000)"

volumes:
  data:
