business: a local newspaper
software: WordPress
traffic: 3 million page views a month
peak: 8 times
data: 12 GB
uploads: 400 GB of pictures
uploads_growth: 5 GB a month
staff: our agency
hosting: Hetzner
budget: 800 EUR
