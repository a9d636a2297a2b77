software: WordPress
staff: our agency
hosting: VPS
business: news
traffic: 3 million page views a month
peak: 8 times
data: 12 GB
uploads: 400 GB
outage: 5 minutes
