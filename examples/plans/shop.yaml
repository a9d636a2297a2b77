# An online shop. Two people look after it.
business: shop
traffic: 40000 visits a day
peak: 3
data: 60 GB
data_growth: 20 GB a year
outage: 30 minutes
servers: 4
