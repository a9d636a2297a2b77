# An association: news, members, and one day in the year when all want tickets.
business: association
traffic: 800 visits a day
peak: 20
data: 5 GB
data_growth: 1 GB a year
outage: 24h
loss: seconds
