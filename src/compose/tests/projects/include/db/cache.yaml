services:
  cache: {image: cache, volumes: ["./cache:/data"]}
