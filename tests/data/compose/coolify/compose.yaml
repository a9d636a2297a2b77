# Written for the tests, in the style of Coolify's templates.
services:
  blog:
    image: blog:5
    environment:
      - SERVICE_URL_BLOG_2368
      - url=$SERVICE_URL_BLOG
      - admin__password=$SERVICE_PASSWORD_ADMIN
      - database__client=mysql
      - database__host=mysql
      - database__user=$SERVICE_USER_MYSQL
      - database__password=$SERVICE_PASSWORD_MYSQL
      - database__database=${MYSQL_DATABASE-blog}
    volumes:
      - type: bind
        source: ./blog.conf
        target: /etc/blog.conf
        content: "root $document_root;\n"
  mysql:
    image: mysql:8.0
    environment:
      - MYSQL_USER=${SERVICE_USER_MYSQL}
      - MYSQL_PASSWORD=${SERVICE_PASSWORD_MYSQL}
      - MYSQL_DATABASE=${MYSQL_DATABASE-blog}
