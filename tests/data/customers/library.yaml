software: MediaWiki and Tomcat
database: MariaDB, PostgreSQL
staff: part-time
hosting: own
existing: 3 donated old servers
business: library
outage: a few hours
logs: 1 year
