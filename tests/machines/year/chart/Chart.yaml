apiVersion: v2
name: shop
description: A front page, an API that takes orders, and their database
version: 1.0.0
