name: blog

services:
  app:
    image: blog:1
    ports:
      - "127.0.0.1:8080:80"
    volumes:
      - /srv/theme:/theme:ro
    depends_on: [db]

  db:
    image: postgres:17
    secrets: [password]
    volumes:
      - posts:/var/lib/postgresql/data

secrets:
  password:
    environment: BLOG_PASSWORD

volumes:
  posts:
