# An association: news, members, and one day in the year when all want tickets.
business: association
software: Joomla
database: MySQL
traffic: 800 visits a day
peak: 20 times
data: 1 GB
uploads: 5 GB
outage: 1 day
loss: seconds
staff: a developer
budget: 100 EUR a month
