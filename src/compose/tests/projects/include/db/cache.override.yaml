services:
  cache: {image: "cache:$TAG"}
