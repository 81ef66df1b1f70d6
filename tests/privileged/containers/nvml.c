/* Pretends to be the library of a driver with two GPUs. */
int nvmlInit_v2(void) { return 0; }
int nvmlShutdown(void) { return 0; }
int nvmlDeviceGetCount_v2(unsigned *count) { *count = 2; return 0; }
int nvmlDeviceGetHandleByIndex_v2(unsigned index, void **device) { *device = (void *)(1L + index); return 0; }
int nvmlDeviceGetMinorNumber(void *device, unsigned *minor) { *minor = (unsigned)((long)device - 1); return 0; }
int nvmlDeviceGetUtilizationRates(void *device, unsigned *percent) { percent[0] = percent[1] = 25 * (unsigned)(long)device; return 0; }
