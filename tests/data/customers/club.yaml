business: sports club
software: I don't know
traffic: 3k visitors a month
data: 200 MB
outage: 2 days
loss: a day
budget: 30 euros
