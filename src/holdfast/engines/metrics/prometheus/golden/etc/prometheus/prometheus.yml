# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
{
 "global": {
  "scrape_interval": "15s",
  "evaluation_interval": "15s"
 },
 "rule_files": [
  "/etc/prometheus/rules.yml"
 ],
 "alerting": {
  "alertmanagers": [
   {
    "scheme": "https",
    "tls_config": {
     "ca_file": "/etc/prometheus/tls/ca.crt",
     "cert_file": "/etc/prometheus/tls/client.crt",
     "key_file": "/etc/prometheus/tls/client.key"
    },
    "static_configs": [
     {
      "targets": [
       "a:9093",
       "b:9093"
      ]
     }
    ]
   }
  ]
 },
 "scrape_configs": [
  {
   "job_name": "alertmanager",
   "scheme": "https",
   "metrics_path": "/metrics",
   "tls_config": {
    "ca_file": "/etc/prometheus/tls/ca.crt",
    "cert_file": "/etc/prometheus/tls/client.crt",
    "key_file": "/etc/prometheus/tls/client.key"
   },
   "static_configs": [
    {
     "targets": [
      "a:9093"
     ],
     "labels": {
      "host": "a"
     }
    },
    {
     "targets": [
      "b:9093"
     ],
     "labels": {
      "host": "b"
     }
    }
   ]
  },
  {
   "job_name": "haproxy",
   "scheme": "https",
   "metrics_path": "/metrics",
   "tls_config": {
    "ca_file": "/etc/prometheus/tls/ca.crt",
    "cert_file": "/etc/prometheus/tls/client.crt",
    "key_file": "/etc/prometheus/tls/client.key"
   },
   "scrape_interval": "5s",
   "scrape_timeout": "3s",
   "static_configs": [
    {
     "targets": [
      "a:8405"
     ],
     "labels": {
      "host": "a"
     }
    },
    {
     "targets": [
      "b:8405"
     ],
     "labels": {
      "host": "b"
     }
    },
    {
     "targets": [
      "c:8405"
     ],
     "labels": {
      "host": "c"
     }
    }
   ]
  },
  {
   "job_name": "host",
   "scheme": "https",
   "metrics_path": "/metrics",
   "tls_config": {
    "ca_file": "/etc/prometheus/tls/ca.crt",
    "cert_file": "/etc/prometheus/tls/client.crt",
    "key_file": "/etc/prometheus/tls/client.key"
   },
   "scrape_interval": "5s",
   "scrape_timeout": "3s",
   "static_configs": [
    {
     "targets": [
      "a:9100"
     ],
     "labels": {
      "host": "a"
     }
    },
    {
     "targets": [
      "b:9100"
     ],
     "labels": {
      "host": "b"
     }
    },
    {
     "targets": [
      "c:9100"
     ],
     "labels": {
      "host": "c"
     }
    }
   ]
  },
  {
   "job_name": "postgres",
   "scheme": "https",
   "metrics_path": "/metrics",
   "tls_config": {
    "ca_file": "/etc/prometheus/tls/ca.crt"
   },
   "static_configs": [
    {
     "targets": [
      "a:8008"
     ],
     "labels": {
      "host": "a"
     }
    },
    {
     "targets": [
      "b:8008"
     ],
     "labels": {
      "host": "b"
     }
    },
    {
     "targets": [
      "c:8008"
     ],
     "labels": {
      "host": "c"
     }
    }
   ]
  },
  {
   "job_name": "prometheus",
   "scheme": "https",
   "metrics_path": "/metrics",
   "tls_config": {
    "ca_file": "/etc/prometheus/tls/ca.crt",
    "cert_file": "/etc/prometheus/tls/client.crt",
    "key_file": "/etc/prometheus/tls/client.key"
   },
   "scrape_interval": "5s",
   "scrape_timeout": "3s",
   "static_configs": [
    {
     "targets": [
      "a:9090"
     ],
     "labels": {
      "host": "a"
     }
    },
    {
     "targets": [
      "b:9090"
     ],
     "labels": {
      "host": "b"
     }
    }
   ]
  }
 ]
}
