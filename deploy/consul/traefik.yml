global:
  checkNewVersion: false
  sendAnonymousUsage: false
entryPoints:
  web:
    address: ":80"
providers:
  consulCatalog:
    endpoint:
      address: 127.0.0.1:8500
    exposedByDefault: false
    refreshInterval: 1s
