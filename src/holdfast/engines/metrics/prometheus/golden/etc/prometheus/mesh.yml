# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
# TLS between the two Alertmanagers.
tls_server_config:
  cert_file: /etc/prometheus/tls/client.crt
  key_file: /etc/prometheus/tls/client.key
  client_ca_file: /etc/prometheus/tls/clients.crt
  client_auth_type: RequireAndVerifyClientCert
tls_client_config:
  ca_file: /etc/prometheus/tls/clients.crt
  cert_file: /etc/prometheus/tls/client.crt
  key_file: /etc/prometheus/tls/client.key
