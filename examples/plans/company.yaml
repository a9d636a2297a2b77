# The web site of a company, and its intranet.
business: site
software: WordPress
traffic: 60,000 visits a month
peak: 5 times
data: 2 GB
uploads: 20 GB
outage: 1 minute
staff: an agency
hosting: rented
