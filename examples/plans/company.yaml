# A company's web site and its customer portal, on its own hardware. Two servers are there already.
name: company
software: WordPress, Node.js
database: MySQL, PostgreSQL
staff: an administrator
hosting: Proxmox
existing: 2
business: site
extras: mail, staging
traffic: 60,000 visits a month
peak: 5 times
data: 2 GB
uploads: 20 GB
outage: 1 minute
