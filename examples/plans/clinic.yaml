# The records of a clinic: nothing may get lost, and nobody may wait for long.
business: records
traffic: 300 visits a day
peak: 1.5
data: 500 GB
data_growth: 150 GB a year
outage: 5 minutes
loss: never
