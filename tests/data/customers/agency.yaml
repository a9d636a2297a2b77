software: 25 WordPress sites, 3 WooCommerce
trust: yes
hosting: Hetzner
budget: 400
business: site
extras: mail, staging, cache
traffic: 600,000 visits a month
data: 10 GB
uploads: 120 GB
outage: 10 minutes
