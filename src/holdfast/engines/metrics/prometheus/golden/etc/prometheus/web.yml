# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
# Reread for each connection. Clients need a certificate for metrics.
tls_server_config:
  cert_file: /etc/prometheus/tls/host.crt
  key_file: /etc/prometheus/tls/host.key
  client_ca_file: /etc/prometheus/tls/clients.crt
  client_auth_type: RequireAndVerifyClientCert
