FROM quorate-test/busybox:1
RUN echo Hello >/greeting
