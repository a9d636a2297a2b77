business: an online shop for our bakery, WordPress with WooCommerce
visits: 40,000 a month
peak: 10
data: 500 MB
uploads: 15 GB photographs
outage: 4 hours
staff: no administrator
budget: 150 € a month
