#!/bin/sh
# A web application that registers itself through Consul's API. It answers with its name, which is the argument.
set -eu
mkdir www
echo "$1" >www/index.html
echo 'app_ready 1' >www/metrics.txt
busybox httpd -p 8080 -h www

curl -fsS --noproxy '*' --retry 30 --retry-delay 1 --retry-connrefused -X PUT 127.0.0.1:8500/v1/agent/service/register -d @- <<'JSON'
{
  "Name": "web",
  "Port": 8080,
  "Tags": ["traefik.enable=true", "traefik.http.routers.web.rule=Host(`shop.example`)"],
  "Check": { "HTTP": "http://127.0.0.1:8080/", "Interval": "10s" }
}
JSON
