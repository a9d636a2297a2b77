# An online shop at Hetzner Cloud, with a rush after each newsletter.
name: shop
software: WooCommerce
staff: an agency
hosting: Hetzner
budget: 300 EUR a month
business: shop
traffic: 200 orders a day
peak: 300 orders in 30 minutes
data: 4 GB
uploads: 30 GB
outage: 1 minute
loss: none
