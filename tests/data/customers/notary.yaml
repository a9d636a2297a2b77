software: Windows, WordPress
database: SQL Server
