# The web site of a company, and its intranet.
business: site
traffic: 2000 visits a day
peak: 5
data: 20 GB
data_growth: 5 GB a year
outage: 8h
